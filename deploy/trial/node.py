"""A real Kubernetes control plane, and a stand-in for a node.

The node runs the containers of each pod with podman, reports their state and readiness, and answers DNS queries for
headless services. It has no scheduler, service proxy, network policies or liveness probes, and volumes are folders.
"""

import base64
import contextlib
import json
import os
import re
import secrets
import socket
import ssl
import struct
import subprocess
import threading
import time
import urllib.error
import urllib.request

from lab import BRIDGE_IP, cut_off, new_host, request, run, until

CONTROLLERS = "statefulset,job,garbagecollector,serviceaccount,disruption"
NAMESPACE = "/api/v1/namespaces/default"


@contextlib.contextmanager
def cluster(folder):
    token, key, processes = secrets.token_hex(), folder / "accounts.key", []

    def start(program, *args):
        with open(folder / f"{program}.log", "w") as log:
            processes.append(subprocess.Popen([program, *args], stdout=log, stderr=log))

    (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    run("openssl", "genrsa", "-out", key, "2048")
    certificate = folder / "tls/apiserver.crt"
    os.environ["KUBECONFIG"] = config = str(folder / "kubeconfig")
    node = None
    try:
        start("etcd", f"--data-dir={folder}/etcd")
        start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            f"--advertise-address={BRIDGE_IP}",
            "--service-cluster-ip-range=10.1.0.0/24",
            f"--cert-dir={folder}/tls",
            f"--token-auth-file={folder}/tokens",
            "--authorization-mode=RBAC",
            "--service-account-issuer=trial",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
        )
        until("the API server has a key", (folder / "tls/apiserver.key").exists)
        server = ["--server=https://127.0.0.1:6443", f"--certificate-authority={certificate}"]
        run("kubectl", "config", "set-cluster", "trial", *server)
        run("kubectl", "config", "set-credentials", "trial", f"--token={token}")
        run("kubectl", "config", "set-context", "trial", "--cluster=trial", "--user=trial")
        run("kubectl", "config", "use-context", "trial")
        until("the API server is ready", lambda: run("kubectl", "get", "--raw=/readyz", check=False).returncode == 0)
        options = ["--leader-elect=false", "--secure-port=0", f"--controllers={CONTROLLERS}"]
        start("kube-controller-manager", f"--kubeconfig={config}", *options)
        run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        node = Node(folder, token, certificate)
        yield node
    finally:
        if node:
            node.close()
        for process in processes:
            process.kill()
            process.wait()


class Node:
    def __init__(self, folder, token, certificate):
        self.folder, self.token, self.pods, self.is_closed = folder, token, {}, False
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certificate))
        self.http = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        (folder / "resolv.conf").write_text(
            f"nameserver {BRIDGE_IP}\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
        )
        for loop in (self.watch, self.answer_names):
            threading.Thread(target=loop, daemon=True).start()

    def close(self):
        self.is_closed = True
        for pod in list(self.pods.values()):
            pod.join()

    def api(self, path, method="GET", body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = body and json.dumps(body).encode()
        call = urllib.request.Request(f"https://127.0.0.1:6443{NAMESPACE}/{path}", data, headers, method=method)
        with self.http.open(call) as answer:
            return json.load(answer)

    def pod(self, name):
        return next((pod for pod in list(self.pods.values()) if pod.pod_name == name and pod.is_alive()), None)

    def watch(self):
        while not self.is_closed:
            listed = {pod["metadata"]["uid"]: pod for pod in self.api("pods")["items"]}
            for uid in listed.keys() - self.pods.keys():
                pod = Pod(self, listed[uid])
                pod.start()
                self.pods[uid] = pod
            for uid, pod in self.pods.items():
                pod.is_deleted = uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]
            time.sleep(0.5)

    def answer_names(self):
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((BRIDGE_IP, 53))
        while True:
            query, client = server.recvfrom(512)
            labels, at = [], 12
            while query[at]:
                labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
                at += 1 + query[at]
            pod = self.pod(labels[0]) if labels else None
            ip = pod and labels[1:] == [pod.spec.get("subdomain"), "default", "svc", "cluster", "local"] and pod.ip
            has_record = bool(ip) and query[at + 1 : at + 3] == b"\0\1"
            answer = query[:2] + struct.pack("!5H", 0x8580 if ip else 0x8583, 1, has_record, 0, 0) + query[12 : at + 5]
            if has_record:
                answer += struct.pack("!HHHIH", 0xC00C, 1, 1, 30, 4) + socket.inet_aton(ip)
            server.sendto(answer, client)


class Pod(threading.Thread):
    """While `is_off`, its machine is off. It returns with another IP address, and keeps its volumes."""

    def __init__(self, node, pod):
        super().__init__(daemon=True)
        self.node, self.spec, self.pod_name, self.uid = node, pod["spec"], pod["metadata"]["name"], pod["metadata"]["uid"]
        self.ip, self.is_off, self.is_deleted, self.processes, self.reported = None, False, False, {}, None

    def container(self, name="peer"):
        return f"trial-{self.uid}-{name}"

    def run(self):
        self.node.api(f"pods/{self.pod_name}/binding", "POST", {"metadata": {"name": self.pod_name}, "target": {"name": "trial"}})
        self.volumes = {volume["name"]: self.volume(volume) for volume in self.spec.get("volumes", [])}
        phase = "Running"
        while not self.is_deleted and not self.node.is_closed:
            if self.is_off:
                self.stop()
            elif phase == "Running":
                phase = self.keep_running()
            self.report(phase, phase == "Running" and not self.is_off and self.is_ready())
            time.sleep(1)
        self.stop()
        self.report(phase if phase != "Running" else "Succeeded", False)
        with contextlib.suppress(urllib.error.HTTPError):
            self.node.api(f"pods/{self.pod_name}", "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def keep_running(self):
        if not self.ip:
            self.ip, self.podman = new_host()
        for container in self.spec["containers"]:
            process = self.processes.get(container["name"])
            code = process and process.poll()
            if code is not None and self.spec["restartPolicy"] == "Never":
                return "Failed" if code else "Succeeded"
            if not process or code is not None:
                with open(self.node.folder / f"{self.pod_name}-{container['name']}.log", "a") as log:
                    self.processes[container["name"]] = subprocess.Popen(self.command(container), stdout=log, stderr=log)
        return "Running"

    def stop(self):
        for name, process in self.processes.items():
            while process.poll() is None:
                grace = self.spec["terminationGracePeriodSeconds"]
                run("podman", "stop", f"--time={grace}", self.container(name), check=False)
        if self.ip:
            cut_off(self.ip)
        self.ip, self.processes = None, {}

    def is_ready(self):
        for container in self.spec["containers"]:
            ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
            for probe in (container[key]["httpGet"] for key in container if key.endswith("Probe")):
                if request(f"http://{self.ip}:{ports[probe['port']]}{probe['path']}", seconds=5)[0] // 100 != 2:
                    return False
        return True

    def report(self, phase, is_ready):
        if self.reported != (phase, is_ready):
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
            with contextlib.suppress(urllib.error.HTTPError):
                self.node.api(f"pods/{self.pod_name}/status", "PATCH", {"status": {"phase": phase, "conditions": [condition]}})
                self.reported = (phase, is_ready)

    def secret(self, name):
        return {key: base64.b64decode(value).decode() for key, value in self.node.api(f"secrets/{name}")["data"].items()}

    def volume(self, volume):
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        path, group = self.node.folder / "volumes" / (claim or f"{self.uid}-{volume['name']}"), self.spec["securityContext"]["fsGroup"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        files, source = {}, volume.get("configMap") or volume.get("secret")
        if "configMap" in volume:
            files = self.node.api(f"configmaps/{source['name']}")["data"]
        if "secret" in volume:
            files = self.secret(source["secretName"])
        for name, content in files.items():
            (path / name).write_text(content)
            (path / name).chmod(source["defaultMode"])
        return path

    def command(self, container):
        variables = {}
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            if reference := source.get("secretKeyRef"):
                variables[variable["name"]] = self.secret(reference["name"])[reference["key"]]
            else:
                variables[variable["name"]] = self.pod_name if "fieldRef" in source else variable.get("value", "")
        user = self.spec["securityContext"]
        options = ["--rm", f"--name={self.container(container['name'])}", f"--user={user['runAsUser']}:{user['runAsGroup']}"]
        options += ["--cap-drop=ALL", "--security-opt=no-new-privileges", f"--volume={self.node.folder}/resolv.conf:/etc/resolv.conf"]
        if container["securityContext"].get("readOnlyRootFilesystem"):
            options += ["--read-only", "--read-only-tmpfs=false"]
        options += [f"--env={name}={value}" for name, value in variables.items()]
        for mount in container.get("volumeMounts", []):
            source = self.volumes[mount["name"]] / mount.get("subPath", "")
            options.append(f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}")
        if "command" in container:
            expand = lambda found: "$" if found[0] == "$$" else variables.get(found[1], found[0])
            words = [re.sub(r"\$\$|\$\((\w+)\)", expand, word) for word in container["command"]]
            options.append(f"--entrypoint={json.dumps(words)}")
        return [*self.podman, *options, container["image"]]
