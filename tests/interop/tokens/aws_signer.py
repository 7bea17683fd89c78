"""Prints a token of AWS, and when it was signed: aws_signer.py REGION ID SECRET SESSION_TOKEN"""

import sys

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
from botocore.credentials import CredentialProvider, Credentials


class Given(CredentialProvider):
    """Has the keys of the command line, so that the signer looks nowhere else."""

    def load(self):
        return Credentials(sys.argv[2], sys.argv[3], sys.argv[4] or None)


token, expires_ms = MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(
    sys.argv[1], Given()
)
print(token, expires_ms // 1000 - 900)
