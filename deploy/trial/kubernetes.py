#!/usr/bin/env python3
"""Installs, restarts and scales the chart: kubernetes.py IMAGE. With a second image, that of Kubo, it instead tries the chart
with Kubos, and the files in deploy/kubernetes.

Needs root, podman, openssl, etcd, kube-apiserver, kube-controller-manager, kubectl and helm.
"""

import base64
import json
import os
import sys

from lab import (
    DEPLOY,
    add,
    ctl,
    isolated,
    read_back,
    request,
    run,
    step,
    text,
    until,
    until_healthy,
)
from node import cluster

SET = "trial-ipfs-cluster"


def helm(*values, timeout="10m", check=True):
    arguments = [f"--set={value}" for value in (f"image={sys.argv[1]}", *values)]
    return run("helm", "upgrade", "--install", "trial", DEPLOY / "helm", "--wait", f"--timeout={timeout}", *arguments, check=check)


def peer(number, name=SET):
    return until(f"pod {number} runs", lambda: (pod := node.pod(f"{name}-{number}")) and pod.ip and pod).container()


def ip(number, name=SET):
    return node.pod(f"{name}-{number}").ip


def login():
    return base64.b64decode(node.api(f"secrets/{SET}")["data"]["credentials"]).decode()


def replicas():
    return int(text("kubectl", "get", "statefulset", SET, "-o=jsonpath={.spec.replicas}"))


def until_all_healthy(count):
    for number in range(count):
        until_healthy(peer(number), count)
    until("no other pod is left", lambda: not node.pod(f"{SET}-{count}"))


def embedded():
    step("the API server accepts the other values, and deploy/kubernetes")
    for values in ["kubo.enabled=true,metrics.enabled=true", "public=true,existingSecret=own,storage.className=fast"]:
        manifest = run("helm", "template", DEPLOY / "helm", f"--set=image=any,{values}").stdout
        run("kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-f", "-", input=manifest)
    run("kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-k", DEPLOY / "kubernetes")

    step("three peers form a cluster, and each has the only copy of two files")
    helm()
    until_all_healthy(3)
    files = dict(add(peer(0), "--replication=1", f"--allocations={SET}-{number % 3}") for number in range(6))
    pinset, first_login = ctl(peer(0), "pin", "ls"), login()

    step("no port answers without the login, and no volume has it")
    paths = [("GET", "9094/pins"), ("POST", "9095/api/v0/id"), ("GET", "9097/pins"), ("GET", f"8080/ipfs/{min(files)}")]
    for method, path in paths:
        statuses = [request(f"http://{ip(1)}:{path}", user, method)[0] for user in (None, "admin:wrong", login())]
        assert statuses == [401, 401, 200], (path, statuses)
    assert run("grep", "-r", login().split(":")[1], *folder.glob("volumes/cluster-*"), check=False).returncode == 1

    def nothing_has_moved():
        until_all_healthy(3)
        assert (ctl(peer(0), "pin", "ls"), login()) == (pinset, first_login)
        read_back(ip(0), files, login())

    step("a rolling update moves nothing")
    before = ip(0)
    helm("metrics.enabled=true")
    nothing_has_moved()
    assert ip(0) != before and request(f"http://{ip(0)}:8888/metrics")[0] == 200

    def scale(count, **options):
        return helm("metrics.enabled=true", f"replicas={count}", **options)

    step("nor does a reboot of all machines, which changes all addresses")
    pods = [node.pod(f"{SET}-{number}") for number in range(3)]
    for pod in pods:
        pod.is_off = True
    until("all are off", lambda: not any(pod.ip for pod in pods))
    for pod in pods:
        pod.is_off = False
    nothing_has_moved()

    step("scaling down fails while the last peer is off")
    pods[2].is_off = True
    until("it is off", lambda: not pods[2].ip)
    assert scale(2, check=False).returncode != 0 and replicas() == 3
    pods[2].is_off = False
    nothing_has_moved()

    step("and while a pin needs three copies")
    cid, files[cid] = add(peer(0), "--replication=3")
    assert scale(2, timeout="40s", check=False).returncode != 0 and replicas() == 3
    assert "| draining" in ctl(peer(0), "health", check=False)
    ctl(peer(0), "pin", "set", "--replication=1", cid)

    step("scaling down to one peer loses nothing")
    scale(1)
    until_all_healthy(1)
    assert node.pod(f"{SET}-0") is pods[0]
    read_back(ip(0), files, login())

    step("removed peers join again with their old volumes, and a new one with an empty volume")
    scale(4)
    until_all_healthy(4)
    files.update(add(peer(0), "--replication=1", f"--allocations={SET}-{number}") for number in (1, 3))

    step("a rollback drains too")
    run("helm", "rollback", "trial", "--wait", "--timeout=10m")
    until_all_healthy(1)
    read_back(ip(0), files, login())

    step("a new installation continues with the volumes and the secret")
    run("helm", "uninstall", "trial", "--wait")
    until("the pod is gone", lambda: not node.pod(f"{SET}-0"))
    helm("replicas=1")
    assert login() == first_login
    read_back(ip(0), files, login())


def with_kubo(kubo):
    def storage_max(name):
        return text("podman", "exec", node.pod(f"{name}-0").container("kubo"), "ipfs", "config", "Datastore.StorageMax")

    step("the chart drains a peer with a Kubo")
    values = ["kubo.enabled=true", f"kubo.image={kubo}", "gateway.login=false"]
    helm(*values, "replicas=2")
    until_all_healthy(2)
    files = dict([add(peer(0), "--replication=1", f"--allocations={SET}-1")])
    assert (storage_max(SET), request(f"http://{ip(0)}:5001/api/v0/id", method="POST")[0]) == ("90GiB", 0)
    helm(*values, "replicas=1")
    until_all_healthy(1)
    read_back(ip(0), files)
    run("helm", "uninstall", "trial", "--wait")

    step("the peers of deploy/kubernetes find each other, although they have users")
    run("kubectl", "create", "secret", "generic", "ipfs-cluster", f"--from-literal=secret={os.urandom(32).hex()}")
    run("cp", "-r", DEPLOY / "kubernetes", folder)
    variables = {"CLUSTER_RESTAPI_BASICAUTHCREDENTIALS": "a:b", "CLUSTER_CREDENTIALS": "a:b"}
    variables |= {"CLUSTER_HOST": "http://127.0.0.1:9094", "CLUSTER_MDNSINTERVAL": "0s"}
    containers = [
        {"name": "peer", "image": sys.argv[1], "env": [{"name": name, "value": value} for name, value in variables.items()]},
        {"name": "kubo", "image": kubo},
    ]
    patch = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "ipfs-cluster"}}
    patch["spec"] = {"template": {"spec": {"containers": containers}}}
    with open(folder / "kubernetes/kustomization.yaml", "a") as file:
        file.write(f"patches: {json.dumps([{'patch': json.dumps(patch)}])}\n")
    run("kubectl", "apply", "-k", folder / "kubernetes")
    until_healthy(peer(2, "ipfs-cluster"), 3)
    read_back(ip(0, "ipfs-cluster"), dict([add(peer(2, "ipfs-cluster"))]))
    assert storage_max("ipfs-cluster") == "90GiB"


with isolated() as folder, cluster(folder) as node:
    if len(sys.argv) > 2:
        with_kubo(sys.argv[2])
    else:
        embedded()
