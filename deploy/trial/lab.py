"""What the trials share: a network without a way out, containers in it, and checks of content."""

import base64
import contextlib
import itertools
import os
import pathlib
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

DEPLOY = pathlib.Path(__file__).resolve().parent.parent
BRIDGE_IP = "10.0.0.1"
_http = urllib.request.build_opener(urllib.request.ProxyHandler({}))
_numbers = itertools.count(2)


def run(*command, check=True, input=None):
    done = subprocess.run([str(word) for word in command], input=input, capture_output=True, check=False)
    if check and done.returncode != 0:
        raise RuntimeError(f"{command}: {done.stdout.decode()}{done.stderr.decode()}")
    return done


def text(*command, **options):
    return run(*command, **options).stdout.decode().strip()


def until(what, check, seconds=300):
    deadline = time.monotonic() + seconds
    while not (value := check()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(0.5)
    return value


def request(url, login=None, method="GET", seconds=60):
    """Returns the status and the body. Status 0: no answer."""
    headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
    try:
        with _http.open(urllib.request.Request(url, headers=headers, method=method), timeout=seconds) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        return error.code, b""
    except OSError:
        return 0, b""


def step(name):
    print(time.strftime("%H:%M:%S"), name, flush=True)


@contextlib.contextmanager
def isolated():
    """Continues the program in new network and mount namespaces. Yields a folder, which a failure keeps for its logs."""
    if "TRIAL_ISOLATED" not in os.environ:
        command = ["unshare", "--net", "--mount", sys.executable, *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "TRIAL_ISOLATED": "1"})
    os.makedirs("/run/netns", exist_ok=True)
    run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    for line in ["link set lo up", "link add wire type bridge", f"address add {BRIDGE_IP}/24 dev wire", "link set wire up"]:
        run("ip", *line.split())
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ipfs-cluster-trial-"))
    print("logs:", folder, flush=True)
    try:
        yield folder
    finally:
        if left := text("podman", "ps", "--all", "--quiet", "--filter", f"label=trial={os.getpid()}").split():
            run("podman", "rm", "--force", "--volumes", "--time=0", *left, check=False)
    run("rm", "-r", folder)
    step("passed")


def new_host():
    """Creates a network namespace on the bridge. Returns its IP address, and `podman run` for it."""
    number = next(_numbers)
    name, ip = f"host{number}", f"10.0.0.{number}"
    for line in [
        f"netns add {name}",
        f"link add {name} type veth peer name eth0 netns {name}",
        f"link set {name} master wire up",
        f"-n {name} address add {ip}/24 dev eth0",
        f"-n {name} link set eth0 up",
        f"-n {name} link set lo up",
    ]:
        run("ip", *line.split())
    options = ["--pull=never", "--http-proxy=false", f"--label=trial={os.getpid()}"]
    return ip, ["podman", "run", *options, f"--network=ns:/run/netns/{name}"]


def cut_off(ip):
    run("ip", "link", "delete", "host" + ip.rsplit(".", 1)[1])


def ctl(container, *args, **options):
    return text("podman", "exec", "--interactive", container, "ipfs-cluster-ctl", *args, **{"input": b"", **options})


def add(container, *options):
    """Adds random bytes, and returns their CID and the bytes."""
    content = os.urandom(600_000)
    return ctl(container, "add", "-Q", "--wait", *options, "-", input=content), content


def until_healthy(container, members):
    def check():
        health = ctl(container, "health", check=False)
        return health.startswith("ok") and health.count("  > 12D3") == health.count("| present") == members

    until(f"{members} members at {container}, all healthy", check)


def read_back(ip, files, login=None):
    for cid, content in files.items():
        status, body = request(f"http://{ip}:8080/ipfs/{cid}", login)
        assert (status, body == content) == (200, True), f"{cid} at {ip}: status {status}, {len(body)} bytes"
