"""Configurations, through ConfigService and the maintainer client."""

from hashlib import md5

from ..driver import Json, callback
from ..normalise import types_only
from ..trial import Trial

TIMEOUT_MS = 3000


def digest(content: str) -> str:
    return md5(content.encode()).hexdigest()


def client(trial: Trial) -> None:
    """`ConfigService`"""
    config = trial.client("ConfigService")
    writer = trial.client("ConfigService")

    trial.case("missing")
    config.getConfig("a", "SHOP", TIMEOUT_MS)
    config.getConfigWithResult("a", "SHOP", TIMEOUT_MS)
    config.removeConfig("a", "SHOP")
    config.getServerStatus()

    trial.case("publish")
    config.publishConfig("a", "SHOP", "一")
    config.publishConfig("b.yaml", "SHOP", "size: 1", "yaml")
    config.getConfig("a", "SHOP", TIMEOUT_MS)
    config.getConfigWithResult("b.yaml", "SHOP", TIMEOUT_MS)

    trial.case("compare and set")
    config.publishConfigCas("a", "SHOP", "two", digest("一"))
    config.publishConfigCas("b.yaml", "SHOP", "size: 2", digest("size: 1"), "yaml")
    config.getConfig("a", "SHOP", TIMEOUT_MS)

    trial.case("compare and set with a stale MD5")
    config.publishConfigCas("a", "SHOP", "three", digest("一"))
    config.getConfig("a", "SHOP", TIMEOUT_MS)

    trial.case("compare and set of a missing configuration")
    config.publishConfigCas("c", "SHOP", "one", digest("other"))
    config.getConfig("c", "SHOP", TIMEOUT_MS)

    trial.case("invalid name")
    config.publishConfig("a b", "SHOP", "one")
    config.publishConfig("n" * 257, "SHOP", "one")

    trial.case("invalid JSON")
    config.publishConfig("d.json", "SHOP", "{", "json")

    trial.case("listeners")
    signed = callback("config")
    added = callback("config")
    config.getConfigAndSignListener("a", "SHOP", TIMEOUT_MS, signed)
    config.addListener("new", "SHOP", added)
    writer.publishConfig("a", "SHOP", "four")
    writer.publishConfig("new", "SHOP", "one")
    trial.events(signed)
    trial.events(added)

    trial.case("listener and a deletion")
    writer.removeConfig("new", "SHOP")
    trial.events(added)
    config.getConfig("new", "SHOP", TIMEOUT_MS)

    trial.case("removed listener")
    config.removeListener("a", "SHOP", signed)
    writer.publishConfig("a", "SHOP", "five")
    trial.wait_for_stray_events()
    trial.events(signed)

    trial.case("filter")
    config_filter = callback("config-filter")
    writer.addConfigFilter(config_filter)
    writer.publishConfig("a", "SHOP", "six")
    trial.events(config_filter)

    trial.case("shutdown")
    config.shutDown()


def fuzzy_watch(trial: Trial) -> None:
    """`ConfigService`: fuzzy watch"""
    config = trial.client("ConfigService")
    writer = trial.client("ConfigService")
    group, prefix, suffix, infix, everything = (callback("config-watch") for _ in range(5))

    trial.case("existing configurations")
    for data_id, group_name in (("app.yaml", "SHOP"), ("db.yaml", "SHOP"), ("app.json", "SHOP_EU"), ("app.yaml", "OTHER")):
        writer.publishConfig(data_id, group_name, "{}")
    writer.getConfig("app.yaml", "OTHER", TIMEOUT_MS)
    config.fuzzyWatch("SHOP", group)
    trial.events(group, is_ordered=False)
    config.fuzzyWatch("app*", "SHOP*", prefix)
    trial.events(prefix, is_ordered=False)
    config.fuzzyWatchWithGroupKeys("*.yaml", "*", suffix)
    config.fuzzyWatchWithGroupKeys("*THE*", infix)
    trial.events(suffix, is_ordered=False)
    trial.events(infix, is_ordered=False)

    trial.case("no match")
    config.fuzzyWatchWithGroupKeys("NONE", callback("config-watch"))

    trial.case("a second watcher of a pattern")
    config.fuzzyWatchWithGroupKeys("SHOP", everything)
    trial.events(everything, is_ordered=False)

    trial.case("a configuration is added")
    writer.publishConfig("app.toml", "SHOP", "a = 1")
    for watcher in (group, prefix, everything, suffix):
        trial.events(watcher)

    trial.case("a configuration changes")
    writer.publishConfig("app.toml", "SHOP", "a = 2")
    trial.wait_for_stray_events()
    trial.events(group)

    trial.case("a configuration is deleted")
    writer.removeConfig("db.yaml", "SHOP")
    trial.events(group)
    trial.events(suffix)

    trial.case("another namespace")
    trial.prepare("POST", "/v3/admin/cs/config", namespaceId="public", groupName="SHOP", dataId="watch.yaml", content="a: 1")
    trial.wait_for_stray_events()
    trial.events(group)

    trial.case("cancelled")
    config.cancelFuzzyWatch("SHOP", group)
    config.cancelFuzzyWatch("app*", "SHOP*", prefix)
    writer.publishConfig("app.xml", "SHOP", "<a/>")
    trial.wait_for_stray_events()
    for watcher in (group, prefix, everything):
        trial.events(watcher)


def data_ids(page: Json) -> Json:
    return page | {"pageItems": [f"{item['groupName']}/{item['dataId']}" for item in page["pageItems"]]}


def history(page: Json) -> Json:
    return page | {"pageItems": None, "history": page["pageItems"]}


def maintainer(trial: Trial) -> None:
    """The maintainer client: configurations"""
    _publish(trial)
    _search(trial)
    _history_and_beta(trial)
    _listeners_and_copies(trial)


def _publish(trial: Trial) -> None:
    admin = trial.client("ConfigMaintainerService")
    namespace = trial.namespace

    trial.case("in public")
    admin.publishConfig("admin-a", "one")
    admin.publishConfig("admin-b", "ADMIN", "two")
    admin.getConfig("admin-a")
    admin.getConfig("admin-b", "ADMIN")
    admin.deleteConfig("admin-a")
    admin.deleteConfig("admin-b", "ADMIN")

    trial.case("publish")
    admin.publishConfig("plain", "SHOP", namespace, "one")
    admin.publishConfig("described", "SHOP", namespace, "two", "A description")
    admin.publishConfig("typed.json", "SHOP", namespace, "{}", "A description", "json")
    admin.publishConfig("full.yaml", "PAY", namespace, "size: 1", "till", "ann", "red,blue", "All fields", "yaml")
    admin.getConfig("full.yaml", "PAY", namespace)

    trial.case("metadata")
    admin.publishConfig("labelled", "META", namespace, "one", "till", "ann", "old", "Old", "text")
    admin.updateConfigMetadata("labelled", "META", namespace, "New", "green")
    admin.getConfig("labelled", "META", namespace)
    admin.listConfigHistory("labelled", "META", namespace, 1, 10, view=lambda page: page["totalCount"])
    admin.deleteConfig("labelled", "META", namespace)

    trial.case("missing")
    admin.getConfig("missing", "SHOP", namespace)
    admin.updateConfigMetadata("missing", "SHOP", namespace, "New", "green")
    admin.deleteConfig("missing", "SHOP", namespace)

    trial.case("invalid")
    admin.publishConfig("a b", "SHOP", namespace, "one")
    admin.publishConfig("empty", "SHOP", namespace, "")


def _search(trial: Trial) -> None:
    admin = trial.client("ConfigMaintainerService")
    namespace = trial.namespace

    trial.case("list")
    admin.listConfigs(namespace)
    admin.listConfigs("plain", "SHOP", namespace, view=data_ids)
    admin.listConfigs("", "", namespace, "json", view=data_ids)
    admin.listConfigs("", "", namespace, "", "red", "till", view=data_ids)
    admin.listConfigs("", "SHOP", namespace, "", "", "", 2, 2, view=lambda page: page | {"pageItems": len(page["pageItems"])})
    admin.getConfigListByNamespace(namespace)

    trial.case("search")
    admin.searchConfigs("ed", "SH", namespace, view=data_ids)
    admin.searchConfigs("", "", namespace, "yaml", view=data_ids)
    admin.searchConfigs("", "", namespace, "size", "", view=data_ids)
    admin.searchConfigs("", "", namespace, "", "", "blue", "till", view=data_ids)
    admin.searchConfigs("l", "", namespace, "", "", "", "", 1, 10, view=data_ids)
    admin.searchConfigByDetails("*.json", "", namespace, "blur", "", "", "", "", 1, 10, view=data_ids)
    admin.fillAllPattern("a")

    trial.case("search without a wildcard")
    admin.searchConfigByDetails("typed", "", namespace, "blur", "", "", "", "", 1, 10, view=data_ids)


def _history_and_beta(trial: Trial) -> None:
    admin = trial.client("ConfigMaintainerService")
    namespace = trial.namespace
    key = ("plain", "SHOP", namespace)

    trial.case("history")
    admin.publishConfig(*key, "two")
    admin.publishConfig(*key, "three")
    page = admin.listConfigHistory(*key, 1, 10, view=history)
    admin.getConfigHistoryInfo(*key, int(page["pageItems"][0]["id"]))
    admin.getPreviousConfigHistoryInfo(*key, int(admin.getConfig(*key)["id"]))

    trial.case("missing history")
    admin.listConfigHistory("missing", "SHOP", namespace, 1, 10)
    admin.getConfigHistoryInfo(*key, 999_999)

    trial.case("beta")
    admin.publishBetaConfig(*key, "beta", "till", "ann", "", "A beta", "text", "127.0.0.1")
    admin.queryBeta(*key)
    reader = trial.client("ConfigService")
    reader.getConfig("plain", "SHOP", TIMEOUT_MS)

    trial.case("beta stopped")
    admin.stopBeta(*key)
    admin.queryBeta(*key)
    reader.getConfig("plain", "SHOP", TIMEOUT_MS)

    trial.case("no beta")
    admin.queryBeta("missing", "ADMIN")
    admin.stopBeta("missing", "ADMIN")


def _listeners_and_copies(trial: Trial) -> None:
    admin = trial.client("ConfigMaintainerService")
    namespace = trial.namespace

    trial.case("listeners")
    trial.client("ConfigService").getConfigAndSignListener("described", "SHOP", TIMEOUT_MS, callback("config"))
    trial.mark_change()
    admin.getListeners("described", "SHOP", namespace, True)
    admin.getListeners("missing", "ADMIN")
    admin.getAllSubClientConfigByIp("127.0.0.1", False, namespace, True)

    trial.case("clone")
    source_id = int(admin.getConfig("typed.json", "SHOP", namespace)["id"])
    copies = [{"configId": source_id, "targetDataId": "copy.json", "targetGroupName": "COPY"}]
    for policy in ("ABORT", "ABORT", "SKIP", "OVERWRITE"):
        admin.cloneConfig(namespace, copies, "ann", policy)

    trial.case("delete by ID")
    copy = admin.getConfig("copy.json", "COPY", namespace)
    admin.deleteConfigs([int(copy["id"]) if copy else 0])
    admin.getConfig("copy.json", "COPY", namespace)

    trial.case("maintenance")
    admin.updateLocalCacheFromStore(view=types_only)
    admin.setLogLevel("config-server", "INFO", view=types_only)
