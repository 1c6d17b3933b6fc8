"""Usage: slowsync.py FILE COMMAND...

Run a command, and delay each fsync and fdatasync of its processes by the milliseconds in FILE, which may change.

A seccomp filter suspends the calling thread and notifies this program, which lets the call continue
after the delay; see seccomp_unotify(2). Concurrent syncs wait concurrently, and no other system call
is intercepted. strace would not do: even with --seccomp-bpf, it stops a new thread at every system
call until the thread's first sync. Writes with O_DSYNC and syncs through io_uring are not delayed.
"""

import ctypes
import fcntl
import platform
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

MAX_CONCURRENT_SYNCS = 16

# The numbers of the system calls seccomp, fsync and fdatasync.
SECCOMP, FSYNC, FDATASYNC = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}[platform.machine()]

# From linux/filter.h and linux/seccomp.h.
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
RET_ALLOW, RET_USER_NOTIF = 0x7FFF0000, 0x7FC00000
SET_MODE_FILTER = 1
FLAG_SPEC_ALLOW, FLAG_NEW_LISTENER, FLAG_WAIT_KILLABLE_RECV = 1 << 2, 1 << 3, 1 << 5
IOCTL_NOTIF_RECV, IOCTL_NOTIF_SEND = 0xC0502100, 0xC0182101
NOTIF_BYTES = 80
NOTIF_FLAG_CONTINUE = 1


def intercept_syncs():
    """Install the filter for this process and its descendants, and return the descriptor that receives their syncs."""
    instructions = [  # operation, instructions to skip if true and if false, operand
        (LOAD_WORD, 0, 0, 0),  # the number of the system call
        (JUMP_IF_EQUAL, 2, 0, FSYNC),
        (JUMP_IF_EQUAL, 1, 0, FDATASYNC),
        (RETURN, 0, 0, RET_ALLOW),
        (RETURN, 0, 0, RET_USER_NOTIF),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))

    # Without FLAG_WAIT_KILLABLE_RECV, each signal would restart the delay.
    flags = FLAG_SPEC_ALLOW | FLAG_NEW_LISTENER | FLAG_WAIT_KILLABLE_RECV
    listener = ctypes.CDLL(None, use_errno=True).syscall(SECCOMP, SET_MODE_FILTER, flags, program)
    if listener < 0:
        raise OSError(ctypes.get_errno(), "install a seccomp filter, which needs Linux 5.19 or later")
    return listener


def delay_syncs(listener, delay_file):
    while True:
        notification = bytearray(NOTIF_BYTES)
        try:
            fcntl.ioctl(listener, IOCTL_NOTIF_RECV, notification)
            [call_id] = struct.unpack_from("Q", notification)

            milliseconds = float(delay_file.read_bytes())
            if milliseconds > 0:
                time.sleep(milliseconds / 1000)

            fcntl.ioctl(listener, IOCTL_NOTIF_SEND, struct.pack("QqiI", call_id, 0, 0, NOTIF_FLAG_CONTINUE))
        except (FileNotFoundError, InterruptedError):
            continue  # the caller was interrupted or killed


def main():
    delay_file, *command = sys.argv[1:]
    listener = intercept_syncs()
    for _ in range(MAX_CONCURRENT_SYNCS):
        threading.Thread(target=delay_syncs, args=(listener, Path(delay_file)), daemon=True).start()
    sys.exit(subprocess.call(command))


if __name__ == "__main__":
    main()
