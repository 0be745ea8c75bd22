//! Reads the zip file of Apollo's portal, and a list of access keys.
//!
//! A namespace is the file `[OWNER/]APP/ENV/APP+CLUSTER+NAMESPACE.FORMAT`, which holds its items as
//! JSON. The file `APP+NAMESPACE.appnamespace.metadata` states whether the namespace is public.
//!
//! Source:
//! apolloconfig/apollo:apollo-portal/src/main/java/com/ctrip/framework/apollo/portal/{service/ConfigsExportService,util/ConfigFileUtils,util/NamespaceBOUtils}.java

use std::collections::{BTreeMap, BTreeSet};

use diwan_core_cold::ColdSort as _;
use diwan_wire_properties::Pairs;
use diwan_wire_zip::{Entry, ZipError};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::open_api::{Config, ConfigName};

/// Maximum decompressed size of one entry, and of all entries, in bytes.
const ENTRY_BYTES_MAX: usize = 32 << 20;
const BYTES_MAX: usize = 1 << 30;
const FORMATS: [&str; 6] = ["properties", "xml", "json", "yml", "yaml", "txt"];

/// The reason why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    Zip(#[from] ZipError),
    #[error("the decompressed file exceeds the limit of {BYTES_MAX} bytes")]
    TooLarge,
    #[error("no file is named APP/ENV/APP+CLUSTER+NAMESPACE.FORMAT")]
    Empty,
    #[error("select one of its environments with --env: {}", .0.join(", "))]
    Environment(Vec<String>),
    #[error("it has invalid entries:\n  {}", .0.join("\n  "))]
    Entries(Vec<String>),
}

#[derive(Debug, Default)]
pub(crate) struct Export {
    pub(crate) configs: BTreeMap<ConfigName, Config>,
    /// The name of each file that is not imported, with the reason.
    pub(crate) skipped: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AppNamespace {
    name: String,
    app_id: String,
    #[serde(default)]
    is_public: bool,
}

/// A line of a namespace. A comment or a blank line has no key.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Item {
    key: Option<String>,
    value: Option<String>,
    comment: Option<String>,
    line_num: i64,
}

struct NamespaceFile<'a> {
    environment: &'a str,
    application: &'a str,
    cluster: &'a str,
    /// The name that clients use. It includes the format, except for properties.
    namespace: &'a str,
    format: &'a str,
}

impl<'a> NamespaceFile<'a> {
    fn parse(path: &'a str) -> Option<Self> {
        // A portal on Windows writes backslashes.
        let mut segments = path.rsplit(['/', '\\']);
        let file = segments.next()?;
        let environment = segments.next()?;
        let [application, cluster, name] = file.split('+').collect::<Vec<_>>()[..] else {
            return None;
        };

        let (stem, format) = name.rsplit_once('.')?;
        let is_namespace = FORMATS.contains(&format) && segments.next() == Some(application);
        is_namespace.then_some(Self {
            environment,
            application,
            cluster,
            namespace: if format == "properties" { stem } else { name },
            format,
        })
    }
}

/// The reason why an entry of the zip file cannot be read.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error(transparent)]
    Zip(#[from] ZipError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

fn parse_json_entry<T: DeserializeOwned + Default>(entry: &Entry<'_>) -> Result<T, EntryError> {
    let content = entry.content(ENTRY_BYTES_MAX)?;
    if content.is_empty() {
        return Ok(T::default());
    }
    Ok(serde_json::from_slice(&content)?)
}

/// Returns the text of a namespace, or `None` if it has no value.
fn namespace_text(format: &str, mut items: Vec<Item>) -> Option<String> {
    if format != "properties" {
        let item = items
            .into_iter()
            .find(|entry| entry.key.as_deref() == Some("content"));
        return item?.value.filter(|value| !value.trim().is_empty());
    }

    items.cold_sort_by_key(|item| item.line_num);
    let mut text = String::new();
    let mut has_value = false;
    for item in items {
        let comment = item.comment.unwrap_or_default();
        for line in comment.split(['\r', '\n']).filter(|line| !line.is_empty()) {
            let mark = if line.starts_with(['#', '!']) {
                ""
            } else {
                "# "
            };
            text += &format!("{mark}{line}\n");
        }

        match item.key.filter(|key| !key.is_empty()) {
            Some(key) => {
                let pair = Pairs::from([(key, item.value.unwrap_or_default())]);
                text += &diwan_wire_properties::write(&pair);
                has_value = true;
            }
            None if comment.is_empty() => text.push('\n'),
            None => {}
        }
    }

    has_value.then_some(text)
}

fn select_environment<'a>(
    environments: &BTreeSet<&'a str>,
    wanted: Option<&str>,
) -> Result<&'a str, ExportError> {
    let mut matching = environments
        .iter()
        .filter(|environment| wanted.is_none_or(|name| environment.eq_ignore_ascii_case(name)));
    match (matching.next(), matching.next()) {
        (Some(only), None) => Ok(only),
        _ if environments.is_empty() => Err(ExportError::Empty),
        _ => Err(ExportError::Environment(
            environments.iter().map(ToString::to_string).collect(),
        )),
    }
}

/// Reads the namespaces of one environment.
pub(crate) fn read_export(file: &[u8], environment: Option<&str>) -> Result<Export, ExportError> {
    let entries = diwan_wire_zip::list_entries(file)?;
    if entries.iter().map(|entry| entry.size).sum::<usize>() > BYTES_MAX {
        return Err(ExportError::TooLarge);
    }

    let mut export = Export::default();
    let mut problems = Vec::new();
    let mut public_namespaces = BTreeSet::new();
    let mut files = Vec::new();
    // Sort the entries into the files of namespaces and the metadata that marks some as public. A
    // name with `._` is a resource fork that macOS has added.
    for entry in &entries {
        if let Some(file) = NamespaceFile::parse(&entry.name) {
            files.push((file, entry));
        } else if entry.name.ends_with(".appnamespace.metadata") && !entry.name.contains("._") {
            match parse_json_entry::<Option<AppNamespace>>(entry) {
                Ok(Some(parsed)) if parsed.is_public => {
                    _ = public_namespaces.insert((parsed.app_id, parsed.name))
                }
                Ok(_) => {}
                Err(error) => problems.push(format!("{}: {error}", entry.name)),
            }
        } else if !entry.name.ends_with(".metadata") && !entry.name.ends_with('/') {
            export
                .skipped
                .push(format!("{}: not a namespace", entry.name));
        }
    }

    let environment = select_environment(
        &files.iter().map(|(parsed, _)| parsed.environment).collect(),
        environment,
    )?;

    for (file, entry) in files
        .iter()
        .filter(|(parsed, _)| parsed.environment == environment)
    {
        let items = parse_json_entry(entry)
            .map_err(|error| problems.push(format!("{}: {error}", entry.name)));
        // Apollo falls back to the default cluster if a cluster's namespace was never released.
        let Some(content) = items
            .ok()
            .and_then(|items| namespace_text(file.format, items))
        else {
            export.skipped.push(format!("{}: empty", entry.name));
            continue;
        };

        // A private namespace belongs to its application. All public ones share the namespace
        // `public`.
        let is_public =
            public_namespaces.contains(&(file.application.to_owned(), file.namespace.to_owned()));
        let name = ConfigName {
            namespace: if is_public {
                "public"
            } else {
                file.application
            }
            .to_owned(),
            group: file.cluster.to_owned(),
            data_id: file.namespace.to_owned(),
        };
        let config = Config {
            content,
            kind: file.format.replace("txt", "text"),
            app_name: file.application.to_owned(),
            ..Config::default()
        };

        if file.application == "public" && !is_public {
            problems.push(format!(
                "{}: all applications could read a private namespace of the application `public`",
                entry.name
            ));
        } else if export.configs.insert(name.clone(), config).is_some() {
            problems.push(format!("{}: another entry is also {name}", entry.name));
        }
    }

    if problems.is_empty() {
        Ok(export)
    } else {
        Err(ExportError::Entries(problems))
    }
}

/// Reads lines of an application ID and its secret. An error never contains a secret.
pub(crate) fn read_access_keys(text: &str) -> Result<BTreeMap<String, String>, ExportError> {
    let mut keys = BTreeMap::new();
    let mut invalid = Vec::new();

    for (number, line) in (1..).zip(text.lines()) {
        let fields = line
            .split(|part: char| part == ',' || part.is_whitespace())
            .map(|part| part.trim_matches('"'))
            .filter(|part| !part.is_empty());
        match fields.collect::<Vec<_>>()[..] {
            // The `mysql` client prints the names of the columns.
            [] | ["AppId", "Secret"] => {}
            [application, secret] => {
                if keys
                    .insert(application.to_owned(), secret.to_owned())
                    .is_some()
                {
                    invalid.push(format!(
                        "line {number}: {application} can have only one key"
                    ));
                }
            }
            _ => invalid.push(format!(
                "line {number}: expected an application ID and a secret"
            )),
        }
    }

    if invalid.is_empty() {
        Ok(keys)
    } else {
        Err(ExportError::Entries(invalid))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn zip_of(files: &[(&str, &str)]) -> Vec<u8> {
        let files = files
            .iter()
            .map(|(name, text)| (name.to_string(), text.as_bytes().to_vec()));
        diwan_wire_zip::write(&Vec::from_iter(files)).unwrap()
    }

    const PAIR: &str = r#"[{"key":"a","value":"1","comment":"why","lineNum":1}]"#;

    #[test]
    fn a_public_namespace_is_shared_and_an_override_stays_with_its_application() {
        let file = zip_of(&[
            ("ann/base/app.metadata", "{}"),
            (
                "base+FX.db.appnamespace.metadata",
                r#"{"name":"FX.db","appId":"base","isPublic":true}"#,
            ),
            ("ann/base/PRO/base+default+FX.db.properties", PAIR),
            ("bob/shop/PRO/shop+east+FX.db.properties", PAIR),
            ("bob/shop/PRO/shop+east+application.properties", "[]"),
            (
                "bob\\shop\\PRO\\shop+default+app.yml",
                r#"[{"key":"content","value":"a: 1"}]"#,
            ),
            ("bob/shop/DEV/shop+default+application.properties", PAIR),
            ("__MACOSX/bob/shop/PRO/._shop+default+app.yml", "?"),
        ]);

        let export = read_export(&file, Some("pro")).unwrap();
        let configs = export
            .configs
            .iter()
            .map(|(name, config)| format!("{name} {}", config.content));
        let expected = [
            "public/default/FX.db # why\na=1\n",
            "shop/default/app.yml a: 1",
            "shop/east/FX.db # why\na=1\n",
        ];
        assert_eq!(Vec::from_iter(configs), expected);
        assert_eq!(export.skipped.len(), 2);

        for environment in [None, Some("UAT")] {
            let error = read_export(&file, environment).unwrap_err().to_string();
            assert!(error.ends_with("--env: DEV, PRO"), "{error}");
        }
    }

    #[test]
    fn each_invalid_entry_is_named() {
        let file = zip_of(&[
            ("shop/PRO/shop+default+a.properties", "a=1"),
            ("shop/PRO/shop+default+b.properties", PAIR),
            ("public/PRO/public+default+c.properties", PAIR),
        ]);
        let error = read_export(&file, None).unwrap_err().to_string();
        assert_eq!(
            ["+a.", "+b.", "+c."].map(|name| error.contains(name)),
            [true, false, true]
        );

        let keys = read_access_keys("AppId\tSecret\nshop\tone\n\n\"bank\",\"two\"\r\n").unwrap();
        assert_eq!([&keys["shop"], &keys["bank"]], ["one", "two"]);

        let error = read_access_keys("shop one\nshop hidden\nhidden")
            .unwrap_err()
            .to_string();
        assert!(error.contains("line 2") && error.contains("line 3") && !error.contains("hidden"));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn clients_receive_the_exported_pairs_in_order(
            lines in prop::collection::vec(("[a-c =:#\\\\\n配]{1,4}", "(?s).{0,8}", "[a=\\\\\r\n]{0,4}"), 1..6),
        ) {
            let items = lines.iter().enumerate().rev().map(|(number, (key, value, comment))| {
                json!({ "key": key, "value": value, "comment": comment, "lineNum": number })
            });
            let items = serde_json::Value::from_iter(items).to_string();
            let file = zip_of(&[("shop/PRO/shop+default+application.properties", &items)]);
            let (_, config) = read_export(&file, None).unwrap().configs.pop_first().unwrap();
            let expected = Pairs::from_iter(lines.into_iter().map(|(key, value, _)| (key, value)));
            prop_assert!(diwan_wire_properties::parse(&config.content).iter().eq(&expected));
        }
    }
}
