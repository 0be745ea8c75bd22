//! Parsing of the `!ENCRYPT` and `!MASK` rules of ShardingSphere 5.0 to 5.5. Source:
//! apache/shardingsphere:features/encrypt/core, YamlEncryptColumnRuleConfiguration

use std::sync::Arc;

use diwan_core_document::{Node, TAG, Value};

use super::encryptor::{Encryptor, KEY_BYTES};
use super::exemptions::ExemptUser;
use super::mask::{Mask, Region};
use super::rules::{ColumnRule, Encryption, Protection, StoredColumn, is_same_name};
use crate::rules::read::{map_entries, scalar_str};
use crate::{Diagnostic, Rules};

const QUERY_WITH_CIPHER: &str = "queryWithCipherColumn";
const EXEMPT_USERS: &str = "exemptUsers";

/// The key of a stored column since 5.4, and the two earlier keys for its name and encryptor.
const CIPHER_KEYS: [&str; 3] = ["cipher", "cipherColumn", "encryptorName"];
const ASSISTED_KEYS: [&str; 3] = [
    "assistedQuery",
    "assistedQueryColumn",
    "assistedQueryEncryptorName",
];

/// A mapping in a rule, with its path for error messages.
struct Section<'a> {
    node: &'a Node,
    path: String,
}

/// Reads the `!ENCRYPT` and `!MASK` items of `rules:`. `sharding` holds the other rules.
pub(crate) fn read_rules(
    items: &[&Node],
    sharding: &Rules,
    diagnostics: &mut Vec<Diagnostic>,
) -> Protection {
    let mut protection = Protection::default();
    let mut mask_rules = Vec::new();

    for node in items {
        let (tag, algorithms_key) = match node.get(TAG).and_then(scalar_str) {
            Some(tag @ "ENCRYPT") => (tag, "encryptors"),
            Some(tag @ "MASK") => (tag, "maskAlgorithms"),
            _ => continue,
        };

        let rule = Section {
            node,
            path: format!("!{tag}"),
        };
        let mut keys = vec!["tables", algorithms_key, QUERY_WITH_CIPHER];
        if tag == "MASK" {
            keys.push(EXEMPT_USERS);
            mask_rules.push(*node);
        }
        diagnostics.extend(rule.check_keys(&keys).err());

        for (table_name, table) in rule.children("tables", diagnostics) {
            diagnostics.extend(
                table
                    .check_keys(&["columns", "name", QUERY_WITH_CIPHER])
                    .err(),
            );

            for (column_name, column) in table.children("columns", diagnostics) {
                let column_rule = protection.column_entry(table_name, column_name);
                let outcome = if tag == "MASK" {
                    read_mask(&rule, &column).map(|mask| column_rule.mask = Some(mask))
                } else {
                    read_encryption(&rule, &table, &column).and_then(|encryption| {
                        column_rule.encryption = Some(encryption);
                        check_not_key(column_rule, sharding, &column)
                    })
                };
                diagnostics.extend(outcome.err());
            }
            diagnostics.extend(protection.check_distinct_columns(table_name, &table).err());
        }
    }

    match read_exempt_users(&mask_rules) {
        Ok(users) if users.is_empty() => {}
        Ok(users) => protection.exempt(users),
        Err(diagnostic) => diagnostics.push(diagnostic),
    }
    protection
}

fn read_exempt_users(mask_rules: &[&Node]) -> Result<Vec<ExemptUser>, Diagnostic> {
    let Some(node) = mask_rules.iter().find_map(|rule| rule.get(EXEMPT_USERS)) else {
        return Ok(Vec::new());
    };
    let list = Section {
        node,
        path: format!("!MASK.{EXEMPT_USERS}"),
    };
    if mask_rules.len() > 1 {
        return Err(list.error("the list applies to all masks, so combine them in one !MASK rule"));
    }

    let invalid = || list.error("expected a list of NAME or NAME@HOST");
    let Value::List(items) = &node.value else {
        return Err(invalid());
    };
    let user = |item: &Node| {
        Ok(ExemptUser {
            text: scalar_str(item).ok_or_else(invalid)?.to_owned(),
            line: item.line,
        })
    };
    items.iter().map(user).collect()
}

impl Protection {
    fn column_entry(&mut self, table_name: &str, name: &str) -> &mut ColumnRule {
        let table = Arc::make_mut(self.tables.entry(table_name.to_lowercase()).or_default());
        table_name.clone_into(&mut table.name);

        let existing = table
            .columns
            .iter()
            .position(|column| is_same_name(&column.name, name));
        let position = existing.unwrap_or_else(|| {
            table.columns.push(Arc::new(ColumnRule {
                table: table_name.to_owned(),
                name: name.to_owned(),
                ..ColumnRule::default()
            }));
            table.columns.len() - 1
        });
        Arc::make_mut(&mut table.columns[position])
    }

    /// Verifies that each stored column of a table has only one purpose.
    fn check_distinct_columns(&self, table: &str, section: &Section<'_>) -> Result<(), Diagnostic> {
        let mut names = Vec::new();
        for column in self
            .table(table.as_bytes())
            .iter()
            .flat_map(|table| &table.columns)
        {
            names.extend(
                column
                    .stored_columns()
                    .map(|stored| stored.name.to_lowercase()),
            );
            if !column
                .stored_columns()
                .any(|stored| is_same_name(&stored.name, &column.name))
            {
                names.push(column.name.to_lowercase());
            }
        }

        names.sort();
        match names.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(section.error(&format!("the column {} is used twice", pair[0]))),
            None => Ok(()),
        }
    }
}

/// Rejects an encrypted key, because routing and key generation see only stored values.
fn check_not_key(
    column: &ColumnRule,
    sharding: &Rules,
    section: &Section<'_>,
) -> Result<(), Diagnostic> {
    let Some(table) = sharding
        .table_index(&column.table)
        .map(|index| &sharding.tables[index])
    else {
        return Ok(());
    };

    let mut keys = table.routing_columns();
    keys.extend(table.key.as_ref().map(|key| &*key.column));
    if column
        .names()
        .any(|name| keys.iter().any(|key| is_same_name(key, name)))
    {
        return Err(section.error("a shard key or generated key cannot be encrypted"));
    }
    Ok(())
}

fn read_encryption(
    rule: &Section<'_>,
    table: &Section<'_>,
    column: &Section<'_>,
) -> Result<Encryption, Diagnostic> {
    if let Some(like) = column
        .child("likeQuery")
        .or_else(|| column.child("likeQueryColumn"))
    {
        return Err(like.error("LIKE on an encrypted column is not supported, because it also matches other values; remove this key"));
    }

    let other_keys = ["plainColumn", "name", "logicColumn", QUERY_WITH_CIPHER];
    column.check_keys(&[&CIPHER_KEYS[..], &ASSISTED_KEYS, &other_keys].concat())?;

    let setting = [column, table, rule]
        .into_iter()
        .find_map(|section| section.text(QUERY_WITH_CIPHER));
    let reads_plain = match setting {
        None | Some("true") => false,
        Some("false") => true,
        Some(_) => return Err(column.error("queryWithCipherColumn must be true or false")),
    };
    let plain = column.text("plainColumn").map(|name| StoredColumn {
        name: name.to_owned(),
        encryptor: None,
    });

    Ok(Encryption {
        cipher: read_stored_column(rule, column, CIPHER_KEYS)?
            .ok_or_else(|| column.error("cipher is missing"))?,
        assisted: read_stored_column(rule, column, ASSISTED_KEYS)?,
        reads_plain: reads_plain && plain.is_some(),
        plain,
    })
}

fn read_stored_column(
    rule: &Section<'_>,
    column: &Section<'_>,
    [key, old_name_key, old_encryptor_key]: [&str; 3],
) -> Result<Option<StoredColumn>, Diagnostic> {
    let (name, encryptor_name) = if let Some(nested) = column.child(key) {
        nested.check_keys(&["name", "encryptorName"])?;
        (nested.required("name")?, nested.required("encryptorName")?)
    } else if let Some(name) = column.text(old_name_key) {
        (name, column.required(old_encryptor_key)?)
    } else {
        return Ok(None);
    };

    let algorithm = rule.find_algorithm("encryptors", encryptor_name, column)?;
    let encryptor = match &*algorithm.required("type")?.to_ascii_uppercase() {
        "AES" => {
            let digest = algorithm
                .text("props.digest-algorithm-name")
                .unwrap_or("SHA-1");
            Encryptor::aes(algorithm.required("props.aes-key-value")?, digest)
                .ok_or_else(|| algorithm.error(&format!("unsupported digest algorithm {digest}")))?
        }
        "SM4" => read_sm4(&algorithm)?,
        "MD5" => Encryptor::Md5 {
            salt: algorithm.salt(),
        },
        other => {
            return Err(algorithm.error(&format!("unsupported type {other}; use AES, SM4 or MD5")));
        }
    };

    Ok(Some(StoredColumn {
        name: name.to_owned(),
        encryptor: Some(Arc::new(encryptor)),
    }))
}

fn read_sm4(algorithm: &Section<'_>) -> Result<Encryptor, Diagnostic> {
    let block = |path: &str| {
        let mut bytes = [0; KEY_BYTES];
        hex::decode_to_slice(algorithm.required(path)?, &mut bytes)
            .map_err(|_| algorithm.error(&format!("{path} must have 32 hexadecimal digits")))?;
        Ok::<_, Diagnostic>(bytes)
    };

    // Java uses both names for the same padding.
    if !["PKCS5Padding", "PKCS7Padding"].contains(&algorithm.required("props.sm4-padding")?) {
        return Err(algorithm.error("props.sm4-padding must be PKCS5Padding or PKCS7Padding"));
    }
    let iv = match &*algorithm.required("props.sm4-mode")?.to_ascii_uppercase() {
        "ECB" => None,
        "CBC" => Some(block("props.sm4-iv")?),
        _ => return Err(algorithm.error("props.sm4-mode must be ECB or CBC")),
    };
    Ok(Encryptor::sm4(block("props.sm4-key")?, iv))
}

/// Parses the mask algorithm to which a column of a `!MASK` rule refers.
fn read_mask(rule: &Section<'_>, column: &Section<'_>) -> Result<Mask, Diagnostic> {
    column.check_keys(&["maskAlgorithm", "logicColumn"])?;
    let algorithm =
        rule.find_algorithm("maskAlgorithms", column.required("maskAlgorithm")?, column)?;
    let kind = algorithm.required("type")?.to_ascii_uppercase();

    // Most algorithms define a region of the value. They replace either its inside or its outside.
    let region = match &*kind {
        "MD5" => {
            return Ok(Mask::Md5 {
                salt: algorithm.salt(),
            });
        }
        "GENERIC_TABLE_RANDOM_REPLACE" => {
            return Ok(Mask::Random([
                algorithm.alphabet("props.uppercase-letter-codes", 'A'..='Z')?,
                algorithm.alphabet("props.lowercase-letter-codes", 'a'..='z')?,
                algorithm.alphabet("props.digital-codes", '0'..='9')?,
                algorithm.alphabet("props.special-codes", "~!@#$%^&*:<>|".chars())?,
            ]));
        }
        "KEEP_FIRST_N_LAST_M" | "MASK_FIRST_N_LAST_M" => Region::Middle {
            first: algorithm.required_number("props.first-n")?,
            last: algorithm.required_number("props.last-m")?,
        },
        "KEEP_FROM_X_TO_Y" | "MASK_FROM_X_TO_Y" => {
            let from = algorithm.required_number("props.from-x")?;
            let to = algorithm.required_number("props.to-y")?;
            if from > to {
                return Err(algorithm.error("props.from-x exceeds props.to-y"));
            }
            Region::Positions { from, to }
        }
        "MASK_BEFORE_SPECIAL_CHARS" => {
            Region::Before(algorithm.required("props.special-chars")?.to_owned())
        }
        "MASK_AFTER_SPECIAL_CHARS" => {
            Region::After(algorithm.required("props.special-chars")?.to_owned())
        }
        other => return Err(algorithm.error(&format!("unsupported type {other}"))),
    };

    let replacement = algorithm.required("props.replace-char")?.parse();
    let replacement =
        replacement.map_err(|_| algorithm.error("props.replace-char must be one character"))?;
    Ok(match &*kind {
        "MASK_FIRST_N_LAST_M" | "KEEP_FROM_X_TO_Y" => Mask::Outside(region, replacement),
        _ => Mask::Inside(region, replacement),
    })
}

impl<'a> Section<'a> {
    fn error(&self, message: &str) -> Diagnostic {
        Diagnostic {
            line: self.node.line,
            text: format!("{}: {message}", self.path),
            is_fatal: true,
        }
    }

    fn child(&self, key: &str) -> Option<Self> {
        let node = self
            .node
            .get(key)
            .filter(|node| !matches!(node.value, Value::Null))?;
        Some(Self {
            node,
            path: format!("{}.{key}", self.path),
        })
    }

    /// Returns the entries of the mapping under `key`.
    fn children(&self, key: &str, diagnostics: &mut Vec<Diagnostic>) -> Vec<(&'a str, Self)> {
        let Some(parent) = self.child(key) else {
            return Vec::new();
        };
        diagnostics.extend(parent.check_mapping().err());

        let children = map_entries(Some(parent.node)).iter().map(|entry| {
            let path = format!("{}.{}", parent.path, entry.key);
            (
                &*entry.key,
                Self {
                    node: &entry.node,
                    path,
                },
            )
        });
        children.collect()
    }

    fn check_mapping(&self) -> Result<(), Diagnostic> {
        match self.node.value {
            Value::Map(_) => Ok(()),
            _ => Err(self.error(&format!("expected an object, found {}", self.node.kind()))),
        }
    }

    fn check_keys(&self, keys: &[&str]) -> Result<(), Diagnostic> {
        self.check_mapping()?;
        match map_entries(Some(self.node))
            .iter()
            .find(|entry| entry.key != TAG && !keys.contains(&&*entry.key))
        {
            Some(entry) => Err(Diagnostic {
                line: entry.line,
                ..self.error(&format!("unknown key {}", entry.key))
            }),
            None => Ok(()),
        }
    }

    /// Returns the algorithm `name` of a rule, to which `column` refers.
    fn find_algorithm(
        &self,
        list: &str,
        name: &str,
        column: &Section<'_>,
    ) -> Result<Self, Diagnostic> {
        let algorithm = self
            .child(list)
            .and_then(|algorithms| algorithms.child(name));
        let algorithm =
            algorithm.ok_or_else(|| column.error(&format!("{name} is not defined in {list}")))?;
        algorithm.check_keys(&["type", "props"])?;
        Ok(algorithm)
    }

    /// Returns the non-empty string at a path of keys that are separated by dots.
    fn text(&self, path: &str) -> Option<&'a str> {
        let node = path
            .split('.')
            .try_fold(self.node, |node, key| node.get(key))?;
        scalar_str(node).filter(|text| !text.is_empty())
    }

    fn required(&self, path: &str) -> Result<&'a str, Diagnostic> {
        self.text(path)
            .ok_or_else(|| self.error(&format!("{path} is missing")))
    }

    fn required_number(&self, path: &str) -> Result<usize, Diagnostic> {
        self.required(path)?
            .parse()
            .map_err(|_| self.error(&format!("{path} must be a whole number")))
    }

    fn salt(&self) -> String {
        self.text("props.salt").unwrap_or_default().to_owned()
    }

    fn alphabet(
        &self,
        path: &str,
        default: impl Iterator<Item = char>,
    ) -> Result<Vec<char>, Diagnostic> {
        let Some(list) = self.text(path) else {
            return Ok(default.collect());
        };
        let letters: Option<Vec<char>> = list
            .split(',')
            .map(|item| item.trim().chars().next())
            .collect();
        letters.ok_or_else(|| self.error(&format!("{path} has an empty item")))
    }
}
