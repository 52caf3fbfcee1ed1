#!/usr/bin/env python3
"""Runs a cluster of three from the image: containers.py IMAGE. Needs root and podman."""

import os
import sys

from lab import (
    add,
    ctl,
    isolated,
    new_host,
    read_back,
    run,
    step,
    text,
    until,
    until_healthy,
)


def start(image, folder, number, *arguments, options=()):
    """Starts a container with a folder that belongs to root, as a new bind mount does."""
    (ip, podman), name, volume = new_host(), f"trial{os.getpid()}-{number}", folder / str(number)
    volume.mkdir(exist_ok=True)
    run(*podman, "--detach", "--name", name, "-v", f"{volume}:/data/ipfs-cluster", *options, image, *arguments)
    until(f"{name} answers", lambda: ctl(name, "id", check=False))
    return name, ip


def stop(name):
    run("podman", "stop", "--time=60", name)
    assert text("podman", "inspect", "--format={{.State.ExitCode}}", name) == "0", run("podman", "logs", name)
    run("podman", "rm", name)


with isolated() as folder:
    image = sys.argv[1]
    step("a peer starts with the default command, as user 1000")
    first, first_ip = start(image, folder, 1)
    assert (folder / "1/service.json").stat().st_uid == 1000

    step("two more join, with the secret in a file")
    secret = text("podman", "exec", first, "ipfs-cluster-service", "config", "secret")
    (folder / "secret").write_text(secret)
    member = text("podman", "exec", first, "ipfs-cluster-service", "find", f"/ip4/{first_ip}/tcp/9096")
    mount = ["-v", f"{folder}/secret:/run/secrets/cluster:ro"]
    options = [*mount, "-e", "CLUSTER_SECRET_FILE=/run/secrets/cluster"]
    joined = [start(image, folder, n, "--loglevel", "info", "up", "--join", member, options=options) for n in (2, 3)]
    assert secret not in (folder / "2/service.json").read_text()
    until_healthy(first, 3)
    files = dict(add(first) for _ in range(3))

    step("all stop, and a new container serves the content from one volume")
    for name in [first, *(name for name, _ in joined)]:
        stop(name)
    name, ip = start(image, folder, 2, options=mount)
    read_back(ip, files)
    assert text("podman", "exec", name, "ipfs-cluster-service", "config", "secret") == secret
