"""An S3 server beside the control plane, and rclone's configuration for it."""

import json

from testbed import GATEWAY, RUN, run, spawn, wait_for

BUCKET = "offsite:backups"
RCLONE_CONFIG = f"""[offsite]
type = s3
provider = SeaweedFS
endpoint = http://{GATEWAY}:8333
access_key_id = testbed
secret_access_key = testbed-secret
"""


def start() -> None:
    """Starts the server unless it is running, and writes rclone.conf."""
    directory = RUN / "s3"
    if directory.exists():
        return
    directory.mkdir()
    credentials = {"accessKey": "testbed", "secretKey": "testbed-secret"}
    user = {"name": "testbed", "credentials": [credentials], "actions": ["Admin"]}
    (directory / "users.json").write_text(json.dumps({"identities": [user]}))
    (RUN / "rclone.conf").write_text(RCLONE_CONFIG)
    spawn(
        "seaweedfs",
        *["weed", "-logdir=s3", "server", "-dir=s3", f"-ip={GATEWAY}", "-master.telemetry=false", "-master.peers=none"],
        *["-volume.max=32", "-s3", "-s3.config=s3/users.json"],
    )
    wait_for("the S3 server", lambda: run("rclone", "--config=rclone.conf", "mkdir", BUCKET) == "")
