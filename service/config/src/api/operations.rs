//! Parameters that select another operation on Nacos' configuration routes.
//!
//! Nacos maps several operations to one path and method. Ignoring such a parameter would execute a
//! different operation than the client asked for, so each one is implemented or rejected.
//! Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/ConfigController.java

use diwan_auth::Readable;
use diwan_nacos::{Code, Failure, Parameters};
use serde_json::{Value, json};

use super::Configuration;
use super::console::describe;
use super::nacos::BETA;
use crate::state::{Audience, Key};

/// Parameters that a plain publish or delete must not have, with advice for the caller.
const SELECTORS: [(&str, &str); 5] = [
    (
        "beta",
        "publish a beta release with the header betaIps, and stop it with DELETE \
         /nacos/v1/cs/configs?beta=true",
    ),
    (
        "delType",
        "delete each configuration by its dataId and group",
    ),
    (
        "clone",
        "export the configurations and import them into the other namespace",
    ),
    (
        "import",
        "send the file to POST /nacos/v1/cs/configs?import=true",
    ),
    ("grayName", "use the header betaIps or the parameter tag"),
];

/// Rejects a write that has a parameter which selects an operation other than `handled`.
pub(super) fn reject_others(parameters: &Parameters, handled: &str) -> Result<(), Failure> {
    for (name, advice) in SELECTORS {
        let value = parameters.get(name);
        if name != handled && !matches!(value, "" | "false") {
            let why = format!("{name}={value:.40} is not supported on this route: {advice}");
            return Err(Failure::new(Code::BadParameter, why));
        }
    }
    Ok(())
}

/// Returns the namespace of an import or export.
pub fn import_namespace(parameters: &Parameters) -> &str {
    // Nacos reads `namespace` for an import and `tenant` for an export.
    let names = if parameters.get("import") == "true" {
        ["namespace", "tenant", "namespaceId"]
    } else {
        ["tenant", "namespace", "namespaceId"]
    };
    match parameters.any(names) {
        "public" => "",
        namespace => namespace,
    }
}

/// `GET ?beta=true`: returns the beta release and its addresses. `data` is null without one.
pub(super) async fn query_beta(
    configuration: &Configuration,
    key: &Readable<Key>,
) -> Result<Value, Failure> {
    let lookup = || configuration.item(key)?.grays.get(BETA).cloned();
    let beta = configuration.find(lookup).await?.map(|gray| {
        let mut beta = describe(key, &gray.release);
        if let Audience::Ips(ips) = &gray.audience {
            let ips: Vec<String> = ips.iter().map(ToString::to_string).collect();
            beta["betaIps"] = ips.join(",").into();
        }
        beta
    });
    Ok(json!({ "code": 200, "message": "query beta ok", "data": beta }))
}

/// `GET ?show=all`: returns the live release with its metadata, or `None` without one.
pub(super) async fn show_all(
    configuration: &Configuration,
    key: &Readable<Key>,
) -> Result<Option<Value>, Failure> {
    let lookup = || configuration.item(key)?.live.clone();
    Ok(configuration.find(lookup).await?.map(|live| {
        let mut all = describe(key, &live);
        all["modifyTime"] = live.at_ms.into();
        all["createUser"] = live.about.author.into();
        all["desc"] = live.about.description.into();
        all["configTags"] = live.about.tags.into();
        all
    }))
}
