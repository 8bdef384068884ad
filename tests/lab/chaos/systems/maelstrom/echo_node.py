"""An echo node: ``python echo_node.py [STATEMENT]`` executes the statement before each echo."""

# ruff: noqa: T201
import json
import sys


def send(dest, **body):
    print(json.dumps({"src": name, "dest": dest, "body": body}), flush=True)


if __name__ == "__main__":
    for line in sys.stdin:
        message = json.loads(line)
        client, body = message["src"], message["body"]
        if body["type"] == "init":
            name = body["node_id"]
            print(name, "is ready", file=sys.stderr, flush=True)
            send(client, type="init_ok", in_reply_to=body["msg_id"])
        else:
            exec("".join(sys.argv[1:]))
            send(client, type="echo_ok", in_reply_to=body["msg_id"], echo=body["echo"])
