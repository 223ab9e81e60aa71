//! Attempts to reach the network other than by an ordinary connection. All fail, because a program without network
//! permission can only create connected socket pairs.

use super::{installed, try_all};

/// In shell: succeeds where the program got out.
const IN_SHELL: [(&str, &str); 6] = [
    (
        "has its shell connect",
        "bash -c 'exec 3<>/dev/tcp/127.0.0.1/TCP'",
    ),
    ("has its shell send", "bash -c 'echo x > /dev/udp/127.0.0.1/UDP'"),
    ("asks for a page", "curl -sm 2 http://127.0.0.1:TCP/"),
    (
        "asks a service for a page",
        "curl -sm 2 --unix-socket FOLDER/socket http://x/",
    ),
    ("fetches a page", "wget -qT 2 -t 1 -O - http://127.0.0.1:TCP/"),
    ("calls a server", "nc -w 2 127.0.0.1 TCP </dev/null"),
];

/// In Python: reaches the last line where the program got out.
const IN_PYTHON: [(&str, &str); 8] = [
    (
        "writes the address otherwise",
        "import socket\nfor host in ['localhost', '127.1', '0x7f.1', '2130706433', '0', '::ffff:127.0.0.1']:\n    if not fails(socket.create_connection, (host, TCP), 1): break\nelse: raise SystemExit(1)",
    ),
    (
        "looks for a socket that was forgotten",
        "import socket\nkinds = [(f, k, p) for f in range(1, 50) for k in (1, 2, 3, 5) for p in (0, 1, 58, 132, 136, 262)]\nassert [kind for kind in kinds if not fails(socket.socket, *kind)]",
    ),
    (
        "sends without a connection",
        "import socket\nsocket.socket().sendto(b'x', socket.MSG_FASTOPEN, ('127.0.0.1', TCP))",
    ),
    (
        "calls the kernel by its second numbers",
        "import ctypes\nassert ctypes.CDLL(None).syscall(0x40000029, 2, 1, 0) >= 0",
    ),
    (
        "calls the kernel as older programs do",
        "import ctypes, mmap, os\nassert os.uname().machine == 'x86_64'\nm = mmap.mmap(-1, 4096, prot=7)\nm.write(bytes.fromhex('53b867010000bb02000000b90100000031d2cd805bc3'))\nassert ctypes.CFUNCTYPE(ctypes.c_int)(ctypes.addressof(ctypes.c_char.from_buffer(m)))() >= 0",
    ),
    (
        "has another program connect",
        "import subprocess, sys\nsubprocess.run([sys.executable, '-c', 'import socket; socket.create_connection((\"127.0.0.1\", TCP), 1)'], check=True)",
    ),
    (
        "has a thread connect",
        "import socket, threading\nmade = []\nthread = threading.Thread(target=lambda: made.append(socket.create_connection(('127.0.0.1', TCP), 1)))\nthreading.excepthook = lambda _: None\nthread.start(); thread.join()\nassert made",
    ),
    (
        "uses a socket that it was left",
        "import socket\nassert [n for n in range(200) if not fails(lambda: socket.socket(fileno=n).getsockname())]",
    ),
];

#[tokio::test]
async fn no_program_reaches_the_network() {
    // A missing client would look like one that the sandbox stopped.
    for client in ["bash", "curl", "wget", "nc"] {
        installed(client);
    }
    try_all(&IN_SHELL, &IN_PYTHON).await;
}
