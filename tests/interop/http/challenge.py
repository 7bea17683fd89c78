"""challenge.py URL USER PASSWORD FILE: posts the file with urllib, which logs in after a 401."""

import sys
from pathlib import Path
from urllib import request

url, user, password, file = sys.argv[1:]
passwords = request.HTTPPasswordMgrWithDefaultRealm()
passwords.add_password(None, url, user, password)
opener = request.build_opener(request.ProxyHandler({}), request.HTTPBasicAuthHandler(passwords))
with opener.open(url, Path(file).read_bytes(), timeout=90) as response:
    print(response.status)
