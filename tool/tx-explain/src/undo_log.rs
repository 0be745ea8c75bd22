//! The undo log of an AT branch, as Seata's client stores it in the table `undo_log`.
//!
//! The formats are those of `apache/incubator-seata:rm-datasource/src/main/java/org/apache/seata/
//! rm/datasource/undo/`: `AbstractUndoLogManager.java` and `parser/JacksonUndoLogParser.java`.

use std::io::Read as _;

use flate2::Crc;
use flate2::bufread::DeflateDecoder;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::error::{ExplainError, Result};

/// Maximum size of an undo log, before and after decompression.
pub(crate) const BYTES_MAX: usize = 256 << 20;

/// The column `context`, such as `serializer=jackson&compressorType=NONE`.
pub(crate) struct Context<'a>(pub(crate) &'a str);

impl Context<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let mut pairs = self.0.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find_map(|(name, value)| (name == key).then_some(value))
    }

    /// Returns the `branch_id` of the rows that continue this one. Since 2.2, a client splits an
    /// undo log that approaches `max_allowed_packet`.
    pub(crate) fn continuation_ids(&self) -> Result<Vec<i64>> {
        let ids = self.get("subId").unwrap_or_default().split_terminator(',');
        ids.map(|id| {
            id.parse()
                .map_err(|_| ExplainError::Invalid("subId is not a number"))
        })
        .collect()
    }

    /// Returns the JSON text in the joined `rollback_info` of all rows.
    pub(crate) fn unpack(&self, rollback_info: Vec<u8>) -> Result<Vec<u8>> {
        if let Some(serializer) = self.get("serializer").filter(|name| *name != "jackson") {
            return Err(ExplainError::Serializer(serializer.to_owned()));
        }

        match self.get("compressorType").unwrap_or("NONE") {
            "NONE" => Ok(rollback_info),
            "ZIP" => unzip(&rollback_info, BYTES_MAX),
            compressor => Err(ExplainError::Compressor(compressor.to_owned())),
        }
    }
}

/// Decompresses the only entry of a zip file, if it has at most `limit` bytes.
///
/// The client omits the central directory, which zip libraries require (`apache/incubator-seata:
/// compressor/seata-compressor-zip/src/main/java/org/apache/seata/compressor/zip/ZipUtil.java`).
pub(crate) fn unzip(file: &[u8], limit: usize) -> Result<Vec<u8>> {
    let data = skip_entry_header(file).ok_or(ExplainError::Invalid("it is not a zip file"))?;
    let mut decoder = DeflateDecoder::new(data);
    let mut content = Vec::new();
    if (&mut decoder)
        .take(limit as u64 + 1)
        .read_to_end(&mut content)?
        > limit
    {
        return Err(ExplainError::TooLarge);
    }

    let mut checksum = Crc::new();
    checksum.update(&content);
    let descriptor = decoder.into_inner().strip_prefix(b"PK\x07\x08");
    if !descriptor.is_some_and(|fields| fields.starts_with(&checksum.sum().to_le_bytes())) {
        return Err(ExplainError::Invalid("its checksum is wrong"));
    }
    Ok(content)
}

fn skip_entry_header(file: &[u8]) -> Option<&[u8]> {
    // The fixed part ends with the lengths of the name and of the extra fields.
    let (header, rest) = file
        .strip_prefix(b"PK\x03\x04")?
        .split_first_chunk::<26>()?;
    let length_at =
        |offset: usize| usize::from(u16::from_le_bytes([header[offset], header[offset + 1]]));
    rest.get(length_at(22) + length_at(24)..)
}

/// A Java list, which Jackson writes as `["java.util.ArrayList", [...]]`.
#[derive(Deserialize)]
pub(crate) struct List<T>(IgnoredAny, pub(crate) Vec<T>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BranchUndoLog<'a> {
    #[serde(borrow)]
    sql_undo_logs: List<Statement<'a>>,
}

/// The rows that one SQL statement has changed. The image before an `INSERT` and the image after a
/// `DELETE` are empty.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Statement<'a> {
    /// The name as the application wrote it, possibly with quotes and a database.
    pub(crate) table_name: String,
    #[serde(borrow)]
    pub(crate) before_image: Image<'a>,
    #[serde(borrow)]
    pub(crate) after_image: Image<'a>,
}

#[derive(Deserialize)]
pub(crate) struct Image<'a> {
    #[serde(borrow)]
    pub(crate) rows: List<ImageRow<'a>>,
}

/// The primary key of a row and, by default, only the columns that the statement has set.
#[derive(Deserialize)]
pub(crate) struct ImageRow<'a> {
    #[serde(borrow)]
    pub(crate) fields: List<Field<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Field<'a> {
    pub(crate) name: String,
    key_type: &'a str,
    /// The unparsed value, because a decimal must not pass through a float.
    #[serde(borrow)]
    pub(crate) value: &'a RawValue,
}

impl Field<'_> {
    pub(crate) fn is_key(&self) -> bool {
        self.key_type == "PRIMARY_KEY"
    }
}

/// Returns the statements of an undo log, in the order of their execution.
pub(crate) fn parse_statements(json: &[u8]) -> Result<Vec<Statement<'_>>> {
    Ok(serde_json::from_slice::<BranchUndoLog>(json)?
        .sql_undo_logs
        .1)
}
