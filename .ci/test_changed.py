import unittest

from changed import Package, changed_third_party, select


def package(name, directory, uses=(), tests_use=(), paths=()):
    return Package(name, directory, frozenset(uses), frozenset(tests_use), frozenset(paths))


PACKAGES = [
    package("codec", "wire/codec", uses=["derive", "bytes"], paths=["interop/frames"]),
    package("derive", "wire/codec/derive"),
    package("server", "service/server", uses=["codec"]),
    package("client", "app/client", tests_use=["server"]),
    package("example", "examples/example", uses=["client"]),
    package("node", "node", uses=["server"], paths=["console/build"]),
    package("diwan-cli", "bin/diwan", uses=["node"]),
]
ABOVE_CODEC = {"codec", "server", "client", "node", "diwan-cli"}


def lock(bytes_version):
    return f"""
        [[package]]
        name = "bytes"
        version = "{bytes_version}"
        source = "registry"

        [[package]]
        name = "http"
        version = "1.0.0"
        source = "registry"
        dependencies = ["bytes {bytes_version}"]

        [[package]]
        name = "itoa"
        version = "1.0.0"
        source = "registry"
    """


class Selection(unittest.TestCase):
    def test_a_file_selects_the_packages_that_can_notice_it(self):
        for file, expected in [
            ("examples/example/src/main.rs", {"example"}),
            # The client's tests use the server, but the example does not.
            ("service/server/src/lib.rs", {"server", "client", "node", "diwan-cli"}),
            ("service/server/tests/api.rs", {"server"}),
            ("wire/codec/Cargo.toml", ABOVE_CODEC),
            ("wire/codec/derive/src/lib.rs", ABOVE_CODEC | {"derive"}),
            ("interop/frames/java/call.hex", ABOVE_CODEC),
            ("console/build/index.html", {"node", "diwan-cli"}),
            ("docs/guides/rpc.md", {"diwan-cli"}),
            ("examples/example/Cargo.toml", {"example", "diwan-cli"}),
            ("interop/check-rpc", set()),
            ("Cargo.toml", {package.name for package in PACKAGES}),
        ]:
            with self.subTest(file):
                self.assertEqual(select(PACKAGES, [file]), expected)

    def test_a_deleted_file_selects_the_test_of_the_links(self):
        self.assertEqual(select(PACKAGES, ["docs/images/overview.png"], has_deletions=True), {"diwan-cli"})

    def test_an_updated_library_selects_its_users(self):
        self.assertEqual(changed_third_party(lock("1.0.0"), lock("1.0.0")), set())
        locked = changed_third_party(lock("1.0.0"), lock("1.1.0"))
        self.assertEqual(locked, {"bytes", "http"})
        self.assertEqual(select(PACKAGES, ["Cargo.lock"], locked), ABOVE_CODEC)
