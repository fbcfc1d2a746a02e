"""Types into the command in the arguments, on a pseudo-terminal."""

import os
import select
import subprocess
import sys

DIALOGUE = [
    ("", ""),
    ("auth hunter2\r", "OK"),
    ("select 2\r", "OK"),
    ("hincrbyf\t h a 1.25\r", '"1.25"'),
    ("\x1b[A\r", '"2.5"'),
    ("help client pau\t\r", "CLIENT PAUSE timeout [WRITE|ALL]"),
    ("client kill user default skipme no\r", "(integer)"),
    ("ping\r", "error"),
    ("hget h a\r", '"2.5"'),
]

terminal, device = os.openpty()
with subprocess.Popen(sys.argv[1:], stdin=device, stdout=device, stderr=device) as client:
    try:
        for typed, expected in DIALOGUE:
            os.write(terminal, typed.encode())
            screen = ""
            while expected not in screen or "> " not in screen[screen.index(expected) :]:
                assert select.select([terminal], [], [], 60)[0], (typed, screen)
                screen += os.read(terminal, 4096).decode()
        os.write(terminal, b"\x04")
        assert client.wait(60) == 0
    finally:
        client.kill()
