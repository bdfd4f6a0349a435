"""Stands in for a cluster's network and storage add-ons.

It enforces NetworkPolicy with nftables (IPv4 only), and binds each PersistentVolumeClaim to a directory, whose size is
not enforced. The script kube runs it in each node's directory. On a further node, the argument is the first node's
address.
"""
import json
import os
import shutil
import ssl
import subprocess
import sys
import threading
import time
import urllib.request

IS_FIRST_NODE = len(sys.argv) == 1
API = "https://%s:6443" % ("127.0.0.1" if IS_FIRST_NODE else sys.argv[1])
PATHS = {kind: "/api/v1/" + kind for kind in ("pods", "namespaces", "persistentvolumeclaims", "persistentvolumes")}
PATHS["policies"] = "/apis/networking.k8s.io/v1/networkpolicies"

tls = ssl.create_default_context(cafile="pki/ca.crt")
tls.load_cert_chain("pki/admin.crt", "pki/admin.key")
objects = {kind: {} for kind in PATHS}  # by uid
changed = threading.Event()


def call(path, method="GET", body=None):
    request = urllib.request.Request(API + path, body and json.dumps(body).encode(),
                                     {"Content-Type": "application/json"}, method=method)
    return urllib.request.urlopen(request, context=tls)


def watch(kind):
    """Keeps objects[kind] up to date."""
    while True:
        try:
            listed = json.load(call(PATHS[kind]))
            objects[kind] = {o["metadata"]["uid"]: o for o in listed["items"]}
            changed.set()
            for line in call(PATHS[kind] + "?watch=1&resourceVersion=" + listed["metadata"]["resourceVersion"]):
                event = json.loads(line)
                uid = event["object"]["metadata"]["uid"]
                if event["type"] == "DELETED":
                    objects[kind].pop(uid, None)
                else:
                    objects[kind][uid] = event["object"]
                changed.set()
        except Exception as e:
            print(kind, repr(e), flush=True)
            time.sleep(1)


def every(kind):
    return list(objects[kind].values())


def selects(selector, o):
    labels = o["metadata"].get("labels", {})

    def matches(e):
        found = labels.get(e["key"]) in e["values"] if e["operator"] in ("In", "NotIn") else e["key"] in labels
        return found == (e["operator"] in ("In", "Exists"))

    return (selector.get("matchLabels", {}).items() <= labels.items()
            and all(map(matches, selector.get("matchExpressions", []))))


def pod_addresses(namespaces, selector):
    return {p["status"]["podIP"] for p in every("pods")
            if p["metadata"]["namespace"] in namespaces and selects(selector, p) and "podIP" in p["status"]
            and p["status"]["phase"] in ("Pending", "Running") and not p["spec"].get("hostNetwork")}


def match_addresses(field, addresses):
    return "ip %s { %s }" % (field, ", ".join(sorted(addresses)))


def match_peer(field, namespace, peer):
    """Returns the nftables matches for a NetworkPolicyPeer."""
    if "ipBlock" in peer:
        block = peer["ipBlock"]
        if ":" in block["cidr"]:
            return []
        return [f"ip {field} {block['cidr']}" + "".join(f" ip {field} != {c}" for c in block.get("except", []))]
    namespaces = [namespace]
    if "namespaceSelector" in peer:
        namespaces = [n["metadata"]["name"] for n in every("namespaces") if selects(peer["namespaceSelector"], n)]
    found = pod_addresses(namespaces, peer.get("podSelector", {}))
    return [match_addresses(field, found)] if found else []


def match_port(port):
    """Returns the nftables matches for a NetworkPolicyPort."""
    protocol, number = port["protocol"].lower(), port.get("port")
    if number is None:
        return ["meta l4proto " + protocol]
    if isinstance(number, int):
        end = port.get("endPort", number)
        return [f"{protocol} dport {number}" + (f"-{end}" if end != number else "")]
    return [f"ip daddr {p['status']['podIP']} {protocol} dport {named['containerPort']}"
            for p in every("pods") if "podIP" in p["status"]
            for c in p["spec"]["containers"] + p["spec"].get("initContainers", [])
            for named in c.get("ports", []) if named.get("name") == number]


def ruleset():
    """Returns an nftables script that replaces the rules of all policies."""
    text = "table ip policies\ndelete table ip policies\ntable ip policies {\n"
    for direction, own, other, key in ("Ingress", "daddr", "saddr", "from"), ("Egress", "saddr", "daddr", "to"):
        lines, isolated = ["ct state established,related accept"], set()
        for policy in every("policies"):
            spec, namespace = policy["spec"], policy["metadata"]["namespace"]
            selected = pod_addresses([namespace], spec.get("podSelector", {}))
            if direction not in spec["policyTypes"] or not selected:
                continue
            isolated |= selected
            for rule in spec.get(direction.lower(), []):
                peers = [m for p in rule[key] for m in match_peer(other, namespace, p)] if rule.get(key) else [""]
                ports = [m for p in rule["ports"] for m in match_port(p)] if rule.get("ports") else [""]
                lines += [f"{match_addresses(own, selected)} {peer} {port} accept" for peer in peers for port in ports]
        if isolated:
            lines.append(match_addresses(own, isolated) + " drop")
        for hook in ["forward", "input"] if direction == "Egress" else ["forward"]:
            text += "chain %s_%s {\ntype filter hook %s priority 10\n%s\n}\n" % (
                direction, hook, hook, "\n".join(lines))
    return text + "}\n"


def sync_volumes():
    """Creates a volume for each unbound claim, and deletes released volumes."""
    volumes = {v["metadata"]["name"]: v for v in every("persistentvolumes")}
    for claim in every("persistentvolumeclaims"):
        meta, spec = claim["metadata"], claim["spec"]
        name = "folder-" + meta["uid"]
        if spec.get("storageClassName") != "folder" or spec.get("volumeName") or name in volumes:
            continue
        os.makedirs("volumes/" + name, exist_ok=True)
        any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        call(PATHS["persistentvolumes"], "POST", {"metadata": {"name": name}, "spec": {
            "storageClassName": "folder",
            "accessModes": spec["accessModes"],
            "capacity": spec["resources"]["requests"],
            "local": {"path": os.path.abspath("volumes/" + name)},
            "claimRef": {k: meta[k] for k in ("namespace", "name", "uid")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}}}})
    for name, volume in volumes.items():
        released = volume["status"].get("phase") == "Released" and "deletionTimestamp" not in volume["metadata"]
        if name.startswith("folder-") and released:
            shutil.rmtree("volumes/" + name, ignore_errors=True)
            call(PATHS["persistentvolumes"] + "/" + name, "DELETE")


def main():
    for kind in PATHS:
        threading.Thread(target=watch, args=[kind], daemon=True).start()
    applied = None
    while True:
        changed.wait(5)
        changed.clear()
        try:
            wanted = ruleset()
            if wanted != applied:
                subprocess.run(["nft", "-f", "-"], input=wanted, text=True, check=True)
            applied = wanted
            if IS_FIRST_NODE:
                sync_volumes()
        except Exception as e:
            print(repr(e), flush=True)
        time.sleep(0.1)


main()
