"""A node for lin-kv and transactions: ``python store_node.py [QUIRK]``. The first node stores everything."""

# ruff: noqa: T201
import json
import sys

QUIRK = sys.argv[1] if len(sys.argv) > 1 else ""
values, history = {}, set()


def send(src, dest, **body):
    print(json.dumps({"src": src, "dest": dest, "body": body}), flush=True)


def run_step(f, key, value):
    if f == "r":
        return [f, key, values.get(key)]
    if not (QUIRK == "loses-writes" and value % 3 == 1):
        values[key] = value if f == "w" else [*values.get(key, ()), value]
    return [f, key, value]


def execute(request):
    kind, key = request["type"], request.get("key")
    if kind == "txn":
        return {"type": "txn_ok", "txn": [run_step(*step) for step in request["txn"]]}
    if kind != "write" and (not values.get(key) if QUIRK == "zero-is-missing" else key not in values):
        return {"type": "error"} if QUIRK == "no-code" else {"type": "error", "code": 20}
    if kind == "read":
        return {"type": "read_ok", "value": values[key]}
    if kind == "cas" and values[key] != request["from"]:
        return {"type": "error", "code": 22}
    value = request["value" if kind == "write" else "to"]
    if not (QUIRK == "skips-repeats" and (key, value) in history):
        values[key] = value
    history.add((key, value))
    return {"type": f"{kind}_ok"}


if __name__ == "__main__":
    for line in sys.stdin:
        message = json.loads(line)
        src, me, body = message["src"], message["dest"], message["body"]
        if body["type"] == "init":
            owner, init = "n0" if QUIRK == "n0" else body["node_ids"][0], message
            if QUIRK == "talks-first" and me != owner:
                send(me, owner, type="hello")
            else:
                send(me, src, type="init_ok", in_reply_to=body["msg_id"])
        elif body["type"] == "hello":
            send(me, src, type="welcome")
        elif body["type"] == "welcome":
            send(me, init["src"], type="init_ok", in_reply_to=init["body"]["msg_id"])
        elif me == owner:
            send(me, src, in_reply_to=body["msg_id"], **execute(body))
        else:
            send(src, owner, **body)
