"""Checks a bill of materials against CycloneDX's schema, and what the schema leaves unchecked."""

import json
import sys
from pathlib import Path

from cyclonedx.schema import SchemaVersion
from cyclonedx.spdx import is_expression
from cyclonedx.validation.json import JsonStrictValidator

text = Path(sys.argv[1]).read_text(encoding="utf-8")
error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(text)
assert error is None, error

bom = json.loads(text)
parts = [bom["metadata"]["component"], *bom["components"]]
for part in parts:
    assert is_expression(part["licenses"][0]["expression"]), part
needed = {name for part in bom["dependencies"] for name in part["dependsOn"]}
assert needed == {part["bom-ref"] for part in parts[1:]}, "a part is unknown, or nobody needs it"
assert {"sled", "libzstd", "libmimalloc", "musl", "uPlot"} <= {part["name"] for part in parts}
print(f"proved package: the bill of materials is valid CycloneDX 1.6, with {len(parts)} parts")
