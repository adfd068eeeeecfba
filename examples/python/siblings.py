"""Resolves siblings over Everwrite's HTTP API, using only the standard library.

Start a cluster with `kvctl dev`, then run: python3 siblings.py [URL]
"""

import base64
import json
import sys
import urllib.error
import urllib.parse
import urllib.request

NODE_URL = sys.argv[1].rstrip("/") if len(sys.argv) > 1 else "http://127.0.0.1:7400"


def key_url(key):
    return f"{NODE_URL}/v1/kv/{urllib.parse.quote(key, safe='')}"


def get(key):
    """Returns the key's JSON values (none, one, or several siblings) and its causal context."""
    try:
        response = urllib.request.urlopen(key_url(key), timeout=10)
        values = [response.read()]
    except urllib.error.HTTPError as error:
        response = error
        if error.code == 300:
            values = [base64.b64decode(value) for value in json.load(error)["values"]]
        elif error.code == 404:
            values = []
        else:
            raise
    with response:
        return [json.loads(value) for value in values], response.headers["Everwrite-Context"]


def put(key, value, context):
    """Replaces the values that were read with `context`. A concurrent write stays as a sibling."""
    body = json.dumps(value).encode()
    headers = {"Everwrite-Context": context}
    request = urllib.request.Request(key_url(key), body, headers, method="PUT")
    urllib.request.urlopen(request, timeout=10).close()


def main():
    key = "example/cart"
    _, context = get(key)
    put(key, ["bread"], context)

    # Two devices read the same cart, and each adds an item.
    [cart], context = get(key)
    put(key, cart + ["milk"], context)
    put(key, cart + ["eggs"], context)

    siblings, context = get(key)
    print("siblings:", sorted(siblings))  # => siblings: [['bread', 'eggs'], ['bread', 'milk']]

    # This context covers both siblings, so the write replaces both. A union keeps every added
    # item, but can restore an item that one device removed.
    put(key, sorted(set().union(*siblings)), context)

    [cart], _ = get(key)
    print("resolved:", cart)  # => resolved: ['bread', 'eggs', 'milk']


if __name__ == "__main__":
    try:
        main()
    except urllib.error.HTTPError as error:
        sys.exit(f"{error}: {error.read().decode()}")
    except urllib.error.URLError as error:
        sys.exit(f'cannot reach {NODE_URL}: {error.reason}; start a cluster with "kvctl dev"')
