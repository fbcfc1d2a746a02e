"""Types into the command in the arguments, on a pseudo-terminal."""

import fcntl
import os
import select
import subprocess
import sys
import termios

DIALOGUE = [
    ("", "Password: "),
    ("hunter2\r", ""),
    ("ping\r", "PONG"),
    ("auth hunter2\r", "OK"),
    ("select 2\r", "OK"),
    ("hincrbyf\t h a 1.25\r", '"1.25"'),
    ("\x1b[A\r", '"2.5"'),
    ("help client pau\t\r", "CLIENT PAUSE timeout [WRITE|ALL]"),
    ("client kill user default skipme no\r", "(integer)"),
    ("ping\r", "error"),
    ("subscribe news\r", "(integer) 1"),
    ("\x03", "interrupted"),
    ("hget h a\r", '"2.5"'),
]
WITHOUT_PROMPT = {"Password: ", "(integer) 1"}

terminal, device = os.openpty()
with subprocess.Popen(
    sys.argv[1:],
    stdin=device,
    stdout=device,
    stderr=device,
    start_new_session=True,
    # Only a controlling terminal turns Ctrl-C into a signal.
    preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
) as client:
    try:
        for typed, expected in DIALOGUE:
            os.write(terminal, typed.encode())
            screen, prompt = "", "" if expected in WITHOUT_PROMPT else "> "
            while expected not in screen or prompt not in screen[screen.index(expected) :]:
                assert select.select([terminal], [], [], 60)[0], (typed, screen)
                screen += os.read(terminal, 4096).decode()
            assert typed.startswith("auth") or "hunter2" not in screen
        os.write(terminal, b"\x04")
        assert client.wait(60) == 0
    finally:
        client.kill()
