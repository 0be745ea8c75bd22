//! Joins the rows of each configuration: its value, tags, gray releases and history.

use std::collections::BTreeMap;
use std::net::IpAddr;

use diwan_core_cold::ColdSort as _;
use diwan_core_terminal::format_count;
use diwan_service_config::api::{CONTENT_BYTES_MAX, ChangeError};
use diwan_service_config::state::md5_of;
use diwan_wire_admin::config::{
    Audience, ImportedGray, ImportedItem, ImportedRelease, ReleaseMetadata,
};
use diwan_wire_sql_dump::Row;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::Deserialize;

use super::history::{Operation, earlier_releases};
use super::schema::Table;
use super::script::Database;
use super::spool::{Spool, StoredRow, column_value};
use crate::import::{SourceError, SourceItem};
use crate::open_api::ConfigName;

/// Maximum size of a configuration with its history, which must fit into one entry of the log.
const HISTORY_BYTES_MAX: usize = 5 << 20;
const HISTORY_LENGTH_MAX: usize = 1_000;
/// The columns of `config_info` for which Diwan has no field.
const UNSUPPORTED_COLUMNS: [&str; 3] = ["c_use", "effect", "c_schema"];
/// MySQL writes a question mark for each character that the dump's character set lacks.
const LOST_CHARACTERS: &str = "the content has question marks and does not match its MD5; dump the \
                               database with --default-character-set=utf8mb4";

/// The rows of one configuration.
#[derive(Default)]
struct ConfigRows {
    /// The row in `config_info`.
    live: Option<StoredRow>,
    /// The row under the tenant `public`. Nacos 2 keeps it apart from that under the empty tenant,
    /// and Nacos 3 writes both.
    named_public: Option<Box<StoredRow>>,
    /// The tags, the gray releases, and the history with the number of each record.
    others: Vec<(u64, StoredRow)>,
}

/// The metadata that Nacos 2.5 and later store with a history record.
///
/// Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/utils/ConfigExtInfoUtil.java
#[derive(Default, Deserialize)]
#[serde(default)]
struct RecordMetadata {
    r#type: Option<String>,
    config_tags: String,
    c_desc: String,
}

/// The configurations of a dump, in the order of their names.
pub(super) struct Configs {
    spool: Spool,
    zone: TimeZone,
    entries: Vec<(ConfigName, ConfigRows)>,
}

impl Configs {
    /// Groups the rows by configuration, and checks that each has the required values.
    pub(super) fn index(
        database: &Database,
        mut spool: Spool,
        zone: TimeZone,
    ) -> Result<Self, SourceError> {
        // The newer table of gray releases is last, so that its rows take precedence.
        let tables = [
            Table::Configs,
            Table::Tags,
            Table::History,
            Table::Betas,
            Table::TaggedReleases,
            Table::Grays,
        ];
        let mut entries: BTreeMap<ConfigName, ConfigRows> = BTreeMap::new();

        for location in tables.into_iter().flat_map(|table| database.rows_of(table)) {
            let row = spool.read(location)?;
            let tenant = column_value(&row, "tenant_id");
            location.required(
                &row,
                if location.table == Table::Tags {
                    "tag_name"
                } else {
                    "content"
                },
            )?;
            let name = ConfigName {
                namespace: if tenant.is_empty() { "public" } else { tenant }.to_owned(),
                group: column_value(&row, "group_id").to_owned(),
                data_id: location.required(&row, "data_id")?.to_owned(),
            };

            let rows = entries.entry(name).or_default();
            if location.table != Table::Configs {
                rows.others
                    .reserve_exact(usize::from(rows.others.is_empty()));
                rows.others.push((
                    column_value(&row, "nid").parse().unwrap_or(u64::MAX),
                    *location,
                ));
            } else if tenant == "public" {
                if rows
                    .named_public
                    .as_ref()
                    .map_or(Ok(true), |earlier| location.replaces(earlier))?
                {
                    rows.named_public = Some(Box::new(*location));
                }
            } else if rows
                .live
                .map_or(Ok(true), |earlier| location.replaces(&earlier))?
            {
                rows.live = Some(*location);
            }
        }

        // A tag can outlive its configuration.
        entries.retain(|_, rows| {
            rows.others.cold_sort_by_key(|(number, _)| *number);
            let has_release = rows
                .others
                .iter()
                .any(|(_, other)| other.table != Table::Tags);
            has_release || rows.live.is_some() || rows.named_public.is_some()
        });
        Ok(Self {
            spool,
            zone,
            entries: entries.into_iter().collect(),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn read(&mut self, index: usize) -> Result<SourceItem, SourceError> {
        let (name, rows) = &self.entries[index];
        let mut reader = ItemReader {
            spool: &mut self.spool,
            zone: &self.zone,
            rows,
            result: SourceItem {
                item: ImportedItem {
                    namespace: name.namespace.clone(),
                    group: name.group.clone(),
                    data_id: name.data_id.clone(),
                    ..ImportedItem::default()
                },
                line: rows.others.first().map(|(_, location)| location.line),
                ..SourceItem::default()
            },
        };

        reader.read_live()?;
        reader.read_grays()?;
        reader.read_history()?;
        Ok(reader.result)
    }
}

struct ItemReader<'a> {
    spool: &'a mut Spool,
    zone: &'a TimeZone,
    rows: &'a ConfigRows,
    result: SourceItem,
}

impl<'a> ItemReader<'a> {
    fn rows_of(
        &self,
        tables: &'a [Table],
    ) -> impl DoubleEndedIterator<Item = &'a StoredRow> + use<'a> {
        let locations = self.rows.others.iter().map(|(_, location)| location);
        locations.filter(|location| tables.contains(&location.table))
    }

    /// Converts a row with a value. Only `config_info` has a type, so others get the live one's.
    fn release(&self, row: &Row) -> ImportedRelease {
        let live_kind = self.result.item.live.as_ref().map(|live| &live.about.kind);
        let author = [column_value(row, "src_user"), column_value(row, "src_ip")];
        let time = column_value(row, "gmt_modified").parse::<DateTime>().ok();
        let timestamp = time.and_then(|time| self.zone.to_timestamp(time).ok());

        ImportedRelease {
            content: original_content(row),
            about: ReleaseMetadata {
                kind: row.get("type").or(live_kind).cloned().unwrap_or_default(),
                tags: String::new(),
                description: column_value(row, "c_desc").to_owned(),
                application: column_value(row, "app_name").to_owned(),
                encrypted_data_key: column_value(row, "encrypted_data_key").to_owned(),
                author: author
                    .into_iter()
                    .find(|name| !name.is_empty())
                    .unwrap_or_default()
                    .to_owned(),
            },
            at_ms: timestamp.and_then(|timestamp| timestamp.as_millisecond().try_into().ok()),
            deleted_at_ms: None,
        }
    }

    fn read_live(&mut self) -> Result<(), SourceError> {
        let Some(location) = self
            .rows
            .named_public
            .as_deref()
            .or(self.rows.live.as_ref())
        else {
            return Ok(());
        };
        let row = self.spool.read(location)?;
        let mut live = self.release(&row);
        self.result.line = Some(location.line);

        if live.content.len() > CONTENT_BYTES_MAX {
            self.result.error = Some(ChangeError::TooLarge.to_string());
        }
        if let (Some(unnamed), Some(_)) = (&self.rows.live, &self.rows.named_public)
            && original_content(&self.spool.read(unnamed)?) != live.content
        {
            let line = unnamed.line;
            self.result.error = Some(format!(
                "line {line} has another value for it under the empty tenant"
            ));
        }

        // Scripts that were edited by hand also have outdated checksums, so both signs are needed.
        let stored_md5 = column_value(&row, "md5");
        if live.content.contains("??")
            && !stored_md5.is_empty()
            && stored_md5 != md5_of(&live.content)
        {
            self.result.warning = Some(LOST_CHARACTERS);
        }

        // Nacos' console stores an unset field as the text `null`.
        for column in UNSUPPORTED_COLUMNS {
            if !["", "null"].contains(&column_value(&row, column)) {
                self.result
                    .omissions
                    .push(format!("the column {column}, for which Diwan has no field"));
            }
        }

        let mut tags = Vec::new();
        for location in self.rows_of(&[Table::Tags]) {
            let tag = column_value(&self.spool.read(location)?, "tag_name").to_owned();
            if !tags.contains(&tag) {
                tags.push(tag);
            }
        }
        live.about.tags = tags.join(",");
        self.result.item.live = Some(live);
        Ok(())
    }

    fn read_grays(&mut self) -> Result<(), SourceError> {
        let mut grays = BTreeMap::new();

        for location in self.rows_of(&[Table::Betas, Table::TaggedReleases, Table::Grays]) {
            let row = self.spool.read(location)?;
            let release = self.release(&row);
            let audience = parse_audience(location.table, &row);
            match audience.filter(|_| release.content.len() <= CONTENT_BYTES_MAX) {
                Some((name, audience)) => {
                    _ = grays.insert(
                        name.clone(),
                        ImportedGray {
                            name,
                            audience,
                            release,
                        },
                    )
                }
                None => self.result.omissions.push(format!(
                    "the gray release in line {}, which is too large, or selects clients neither \
                     by IP address nor by tag",
                    location.line
                )),
            }
        }

        self.result.item.grays = grays.into_values().collect();
        Ok(())
    }

    fn read_history(&mut self) -> Result<(), SourceError> {
        let mut bytes = self
            .result
            .item
            .live
            .as_ref()
            .map_or(0, |live| live.content.len());
        let mut records = Vec::new();
        let mut gray_count = 0;
        let mut excess_count = 0;

        // The newest records are read first, because the oldest are dropped if there are too many.
        for location in self.rows_of(&[Table::History]).rev() {
            if excess_count > 0 {
                excess_count += 1;
                continue;
            }

            let row = self.spool.read(location)?;
            if column_value(&row, "publish_type") == "gray" {
                gray_count += 1;
                continue;
            }

            let operation = match column_value(&row, "op_type").trim() {
                "I" => Operation::Insert,
                "D" => Operation::Delete,
                _ => Operation::Update,
            };
            let mut release = self.release(&row);
            let metadata: RecordMetadata =
                serde_json::from_str(column_value(&row, "ext_info")).unwrap_or_default();
            release.about.kind = metadata.r#type.unwrap_or(release.about.kind);
            release.about.tags = metadata.config_tags;
            release.about.description = metadata.c_desc;

            bytes += release.content.len();
            if bytes > HISTORY_BYTES_MAX
                || release.content.len() > CONTENT_BYTES_MAX
                || records.len() == HISTORY_LENGTH_MAX
            {
                excess_count = 1;
            } else {
                records.push((operation, release));
            }
        }

        for (count, reason) in [
            (gray_count, "of gray releases"),
            (excess_count, "beyond the limit of an import"),
        ] {
            if count > 0 {
                let records = format_count(count, "history record");
                self.result.omissions.push(format!("{records} {reason}"));
            }
        }

        let item = &mut self.result.item;
        item.earlier = earlier_releases(records.into_iter().rev(), item.live.as_ref());
        Ok(())
    }
}

/// Returns the content of a row. An editor or Git may have converted the line breaks inside the
/// dump's strings, which the stored MD5 reveals.
fn original_content(row: &Row) -> String {
    let content = column_value(row, "content");
    if content.contains("\r\n") {
        let converted = content.replace("\r\n", "\n");
        if md5_of(&converted) == column_value(row, "md5") {
            return converted;
        }
    }
    content.to_owned()
}

/// Returns the name and the audience of a gray release.
///
/// Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/model/gray
fn parse_audience(table: Table, row: &Row) -> Option<(String, Audience)> {
    #[derive(Deserialize)]
    struct GrayRule {
        r#type: String,
        expr: String,
    }

    let (kind, expression) = match table {
        Table::Betas => ("beta".to_owned(), row.get("beta_ips")?.clone()),
        Table::TaggedReleases => ("tag".to_owned(), row.get("tag_id")?.clone()),
        _ => {
            let rule: GrayRule = serde_json::from_str(row.get("gray_rule")?).ok()?;
            (rule.r#type, rule.expr)
        }
    };

    match &*kind {
        "beta" => {
            let ips = expression
                .split(',')
                .map(str::trim)
                .filter(|ip| !ip.is_empty());
            let ips = Vec::from_iter(ips.map(str::to_owned));
            let are_valid = ips.iter().all(|ip| ip.parse::<IpAddr>().is_ok());
            are_valid.then_some((kind, Audience::Ips(ips)))
        }
        "tag" => Some((
            format!("tag_{expression}"),
            Audience::Label {
                name: kind,
                value: expression,
            },
        )),
        _ => None,
    }
}
