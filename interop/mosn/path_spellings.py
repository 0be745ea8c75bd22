#!/usr/bin/env python3
"""path_spellings.py SEED COUNT: no spelling of a path reaches a private handler of Spring MVC or Express without a token."""
import random
import sys
from pathlib import Path

from peers import WORK, Proxy, Server, expect, finish, free_port, request, token_filter

INTEROP = Path(__file__).resolve().parents[1]
PRIVATE = [{"prefix": "/admin/"}, {"path": "/graphql"}, {"prefix": "/graphql/"}]
ORDINARY = ["/public/a%20b", "/public/%E8%AE%A2%E5%8D%95", "/public/a;jsessionid=1", "/public/a%40b.c", "/public/a//b", "/public/100%25"]


def generate_path(rng):
    def respell(segment):
        index = rng.randrange(len(segment))
        escaped = f"{segment[:index]}%{ord(segment[index]):02x}{segment[index + 1:]}"
        return rng.choice([segment] * 5 + [segment.upper(), escaped, f"{segment};a=1", f"{segment};", f"{segment}%3Ba"])

    private = rng.choice([["admin", "users"], ["graphql"], ["admin"]])
    segments = rng.choice([private, private, ["public", "..", *private], [".", *private], [*private, *[".."] * len(private), "public", "x"]])
    separators = ["/"] * 9 + ["//", "%2f", ";%2f", "/;/", "\\", "%5c"]
    rest = "".join(rng.choice(separators) + respell(segment) for segment in segments[1:])
    return rng.choice(["/"] * 6 + ["//", "/;/"]) + respell(segments[0]) + rest + rng.choice(["", "", "", "/", "/.", "//", "%00"])


def check_server(name, command, paths):
    port = free_port()
    with Server(name, [*command, port], [port], cwd=WORK.name):
        reaching = [path for path in paths if request(port, "GET", path)[2] == b"private"]
        expect(f"{name}: {len(reaching)} spellings reach a private handler directly", len(reaching) >= 20, True)

        forward = {"route": {"cluster_name": "app"}}
        deny = {"direct_response": {"status": 403}}
        for style, options in {
            "a token except for public paths": {"filters": [token_filter({"prefix": "/"}, public=[{"prefix": "/public/"}])]},
            "a token for private paths": {"filters": [token_filter(*PRIVATE)]},
            "a route only for public paths": {"routes": [{"match": {"prefix": "/public/"}, **forward}]},
            "403 for private paths": {"routes": [*({"match": match, **deny} for match in PRIVATE), forward]},
        }.items():
            proxy = Proxy({"app": port}, **options).port
            expect(f"{name}, {style}", [path for path in paths if request(proxy, "GET", path)[2] == b"private"], [])
            expect(f"{name}, {style}: ordinary paths", [request(proxy, "GET", path)[2].decode() for path in ORDINARY], ORDINARY)


rng = random.Random(sys.argv[1])
paths = sorted({generate_path(rng) for _ in range(int(sys.argv[2]))})
libraries = (INTEROP.parent / "examples/spring-shop/stock/target/classpath").read_text().strip()

check_server("Express", ["node", INTEROP / "node/private-paths.js"], paths)
check_server("Spring MVC", ["java", "-XX:TieredStopAtLevel=1", "-cp", libraries, INTEROP / "mosn/PrivatePaths.java"], paths)
finish()
