"""The Spring shop on three nodes, with each process on a host of its own. It needs the router of `namespaces`."""

import json
import secrets
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "examples/spring-shop"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
from namespaces import ROUTER_IP, SUBNET, Host
from shop import DATABASE_PORT, HERE, JAVA_OPTIONS, Shop, execute, http, program

HOST_NUMBERS = {
    "node-1": 1, "node-2": 2, "node-3": 3,
    "order": 11, "stock-1": 21, "stock-2": 22, "stock-lane": 23, "account-1": 31, "account-2": 32,
}  # fmt: skip
NODES = ["node-1", "node-2", "node-3"]
ADMIN = "http://127.0.0.1:8790"
# The default of Spring Cloud's cache, which the shop turns off. A shorter one would expire while a service stops.
CACHE_S = 35
# The stock of each product in the lane's own database. It shows which instance has served a request.
LANE_STOCK = 424242


class DistributedShop(Shop):
    database_ip = ROUTER_IP
    first_instances: tuple[str, ...] = ("stock-1", "stock-2", "account-1", "account-2", "order")

    def __init__(self, diwan: str, work: Path) -> None:
        super().__init__(diwan, work)
        self.hosts = {name: Host(number) for name, number in HOST_NUMBERS.items()}
        (work / "token").touch(0o600)
        (work / "token").write_text(secrets.token_hex(32))

    def addresses(self, port: int, template: str = "{}") -> list[str]:
        return [template.format(f"{self.hosts[node].ip}:{port}") for node in NODES]

    def start(self) -> None:
        for node in NODES:
            self.start_member(node)
        self.start_database()
        self.create_stock()
        self.wait_for_nodes()

        for file in sorted(HERE.glob("nacos/*/*")):
            # The proxy sends the orders straight to their service.
            (self.work / "value").write_text(file.read_text().replace("service: gateway", "service: order"))
            self.diwan("config", "put", f"{file.parent.name}/{file.name}", self.work / "value")
        self.diwan("mq", "topic", "put", "order-placed", "--queues", 4)
        self.diwan("mq", "topic", "put", "payment-due", "--queues", 4)
        self.spawn("mesh", [self.binary, "mesh", "--node", ",".join(self.addresses(8848)), "--group", "shop", "--name", "entry"])

        for process in self.first_instances:
            self.start_instance(process)
        for process in self.first_instances:
            self.wait_for_instance(process)
        self.wait("an order reaches all services", lambda: self.order("bob", 1)[0] == 402)

    def create_stock(self) -> None:
        tables = "".join(f"CREATE TABLE shop_lane.{name} LIKE shop_stock.{name};" for name in ["products", "shipments", "undo_log"])
        self.sql(
            f"CREATE DATABASE shop_lane; {tables}"
            f"INSERT INTO shop_lane.products VALUES ('tea', 500, {LANE_STOCK}), ('lane-only', 1, {LANE_STOCK});"
            "UPDATE shop_stock.products SET available = 100000;"
            "UPDATE shop_account.accounts SET cents = 100000000 WHERE customer = 'alice';"
        )

    def start_member(self, node: str) -> None:
        settings = self.work / f"{node}.toml"
        settings.write_text(
            f'host = "{self.hosts[node].ip}"\ncluster.token_file = "{self.work}/token"\nsecurity.allow = ["{SUBNET}"]\n'
            "config.open = true\nmq.open = true\nraft.election_timeout_ms = 2000\n"
        )
        command = [self.binary, "server", "--config", str(settings), "--data", "data", "--peers", ",".join(self.addresses(8701))]
        with self.hosts[node].entered():
            self.spawn(node, command, DIWAN__JOB__ACCESS_TOKEN=self.job_token)

    def wait_for_nodes(self) -> None:
        for node in NODES:
            with self.hosts[node].entered():
                self.wait(f"{node} is ready", lambda: http("GET", f"{ADMIN}/readyz")[0] == 200)

    def diwan(self, *arguments: object) -> str:
        node = next(node for node in NODES if node in self.processes)
        with self.hosts[node].entered():
            return execute(self.binary, *arguments, "--request-timeout", "60s")

    def start_instance(self, process: str, properties: dict[str, str] | None = None) -> None:
        nacos = self.addresses(8848)
        all_properties = {
            "spring.cloud.nacos.server-addr": ",".join(nacos),
            "dubbo.registry.address": f"nacos://{nacos[0]}?backup={','.join(nacos[1:])}",
            "rocketmq.name-server": ";".join(self.addresses(9876)),
            "sofa.boot.rpc.registry-address": f"sofa://{self.addresses(9603)[0]}",
            "xxl.job.admin-addresses": ",".join(self.addresses(8080, "http://{}/xxl-job-admin")),
            "sofa.boot.tracer.zipkin.enabled": "false",
            "spring.cloud.loadbalancer.cache.enabled": "true",
            "spring.cloud.loadbalancer.retry.enabled": "false",
            "dubbo.consumer.retries": "0",
        } | (properties or {})

        host = self.hosts[process]
        # The JVM finds its own address by its host name.
        hosts_file = self.work / f"{process}.hosts"
        hosts_file.write_text(f"{host.ip} {execute('hostname').strip()}\n127.0.0.1 localhost\n")
        options = [f"-Djdk.net.hosts.file={hosts_file}", *(f"-D{name}={value}" for name, value in all_properties.items())]
        with host.entered():
            self.start_service(process.split("-")[0], process, options)

    def start_lane_member(self) -> None:
        properties = {
            "spring.cloud.nacos.discovery.metadata.release": "next",
            "dubbo.labels": "release=next",
            "rocketmq.client.name": "release=next",
            "spring.datasource.url": f"jdbc:mariadb://{ROUTER_IP}:{DATABASE_PORT}/shop_lane",
        }
        self.start_instance("stock-lane", properties)

    def instance(self, process: str) -> dict:
        instances = json.loads(self.diwan("instance", "list", "--json"))["instances"]
        return next((instance for instance in instances if instance["host"] == self.hosts[process].ip), {})

    def wait_for_instance(self, process: str) -> None:
        """Waits until a process has registered its HTTP port, which it does last, and is not drained."""

        def is_serving() -> bool:
            instance = self.instance(process)
            labels = [connection["labels"] for connection in instance.get("connections", []) if connection["socket"]]
            return not instance.get("drain") and any(label.get("diwan.framework") == "Spring Cloud" for label in labels)

        self.wait(f"{process} serves", is_serving)

    def stop(self, process: str) -> None:
        stopping = self.processes.pop(process)
        stopping.terminate()
        stopping.wait(120)

    def start_price_caller(self) -> "subprocess.Popen[str]":
        nacos = self.addresses(8848)
        # Seata's filter for Dubbo fails in a process that has not set up Seata.
        jars = (HERE / "order/target/classpath").read_text().split(":")
        class_path = ":".join(jar for jar in jars if "seata" not in jar)
        command = [program("java"), *JAVA_OPTIONS, f"-Duser.home={self.work}/caller", "-Ddubbo.application.qos-enable=false"]
        command += ["-cp", class_path, str(Path(__file__).with_name("PriceCaller.java")), f"nacos://{nacos[0]}?backup={','.join(nacos[1:])}"]
        with open(self.work / "caller.log", "w") as log:
            return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, cwd=self.work)
