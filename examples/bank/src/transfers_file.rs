use std::collections::HashMap;

use crate::money::{Cents, MoneyError, account_number};

/// A transfer from the input file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Transfer ID. It is unique within the file and makes every step idempotent.
    pub id: String,
    /// Account that pays.
    pub from: String,
    /// Account that receives.
    pub to: String,
    /// Amount to transfer.
    pub amount: Cents,
}

/// A line that is not a valid transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadLine {
    /// The reason why the line is invalid.
    pub reason: String,
}

/// One line of the transfer file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Line number. The header is line 1.
    pub number: usize,
    /// The parsed transfer, or the parse error.
    pub content: Result<Transfer, BadLine>,
}

const HEADER: &str = "id,from,to,amount,currency,memo";
const FIELDS: usize = 6;
const ID_BYTES_MAX: usize = 40;
const MEMO_BYTES_MAX: usize = 140;

/// The reason why a line is not a valid transfer.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("not UTF-8")]
    NotUtf8,
    #[error("empty line")]
    Empty,
    #[error("unclosed quote")]
    UnclosedQuote,
    #[error("{FIELDS} fields expected")]
    FieldCount,
    #[error("transfer id must have 1 to {ID_BYTES_MAX} bytes")]
    IdLength,
    #[error("both accounts are the same")]
    SameAccount,
    #[error("currency is not CNY")]
    Currency,
    #[error("memo is longer than {MEMO_BYTES_MAX} bytes")]
    MemoTooLong,
    #[error("transfer id was used before, in line {first_line}")]
    DuplicateId { first_line: usize },
    #[error(transparent)]
    Csv(#[from] csv::Error),
    #[error(transparent)]
    Money(#[from] MoneyError),
}

/// Parses a transfer file into one [`Line`] for each line after the header. Each line is parsed
/// separately, so an unclosed quote does not affect the following lines.
pub fn read_lines(file: &[u8]) -> Vec<Line> {
    let file = file.strip_prefix(b"\xef\xbb\xbf").unwrap_or(file);

    let mut seen: HashMap<String, usize> = HashMap::new();
    let mut lines = Vec::new();
    let body = file.strip_suffix(b"\n").unwrap_or(file);
    if body.is_empty() {
        return lines;
    }

    for (index, bytes) in body.split(|byte| *byte == b'\n').enumerate() {
        let number = index + 1;
        let bytes = bytes.strip_suffix(b"\r").unwrap_or(bytes);
        if number == 1 && bytes.eq_ignore_ascii_case(HEADER.as_bytes()) {
            continue;
        }

        let content = parse_line(bytes).and_then(|transfer| match seen.get(&transfer.id) {
            Some(first) => Err(LineError::DuplicateId { first_line: *first }),
            None => {
                seen.insert(transfer.id.clone(), number);
                Ok(transfer)
            }
        });
        lines.push(Line {
            number,
            content: content.map_err(|error| BadLine {
                reason: error.to_string(),
            }),
        });
    }

    lines
}

/// Parses and validates one CSV line with the fields `id,from,to,amount,currency,memo`.
fn parse_line(bytes: &[u8]) -> Result<Transfer, LineError> {
    let line = std::str::from_utf8(bytes).map_err(|_| LineError::NotUtf8)?;
    if line.trim().is_empty() {
        return Err(LineError::Empty);
    }
    if line.bytes().filter(|byte| *byte == b'"').count() % 2 == 1 {
        return Err(LineError::UnclosedQuote);
    }

    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(line.as_bytes());
    let mut record = csv::StringRecord::new();
    if !reader.read_record(&mut record)? {
        return Err(LineError::Empty);
    }

    if record.len() != FIELDS {
        return Err(LineError::FieldCount);
    }

    let id = &record[0];
    let from = &record[1];
    let to = &record[2];
    let currency = &record[4];
    let memo = &record[5];
    if id.is_empty() || id.len() > ID_BYTES_MAX {
        return Err(LineError::IdLength);
    }
    for name in [from, to] {
        account_number(name)?;
    }
    if from == to {
        return Err(LineError::SameAccount);
    }

    let amount = Cents::parse_positive(&record[3])?;
    if currency != "CNY" {
        return Err(LineError::Currency);
    }
    if memo.len() > MEMO_BYTES_MAX {
        return Err(LineError::MemoTooLong);
    }

    Ok(Transfer {
        id: id.to_owned(),
        from: from.to_owned(),
        to: to.to_owned(),
        amount,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_reasons(file: &[u8]) -> Vec<(usize, Option<String>)> {
        let reason = |line: Line| (line.number, line.content.err().map(|bad| bad.reason));
        read_lines(file).into_iter().map(reason).collect()
    }

    #[test]
    fn invalid_lines_report_number_and_reason_without_affecting_others() {
        let file = b"\xef\xbb\xbfid,from,to,amount,currency,memo\r\n\
            T1,A0001,A0002,12.34,CNY,rent\r\n\
            T2,A0001,A0002,12.34,CNY,\"open\n\
            T3, A0001 ,A0002,1,CNY,\"a, b\"\n\
            \n\
            T1,A0003,A0004,5,CNY,\n\
            T4,A0001,A0002,5\n\
            T5,A0001,A0001,5,CNY,\n\
            T6,A0001,A0002,5,USD,\n\
            T7,A0001,X,5,CNY,\n\
            ,A0001,A0002,5,CNY,\n\
            \xff\xfe\n\
            T8,A0001,A0002,5,CNY,last";

        let expected = [
            None,
            Some("unclosed quote"),
            None,
            Some("empty line"),
            Some("transfer id was used before, in line 2"),
            Some("6 fields expected"),
            Some("both accounts are the same"),
            Some("currency is not CNY"),
            Some("account name is malformed"),
            Some("transfer id must have 1 to 40 bytes"),
            Some("not UTF-8"),
            None,
        ];
        let expected: Vec<_> = expected
            .iter()
            .enumerate()
            .map(|(index, reason)| (index + 2, reason.map(str::to_owned)))
            .collect();

        assert_eq!(error_reasons(file), expected);
    }

    #[test]
    fn empty_file_and_file_without_a_header_are_parsed() {
        assert_eq!(error_reasons(b""), []);
        assert_eq!(error_reasons(b"id,from,to,amount,currency,memo\n"), []);
        assert_eq!(error_reasons(b"T1,A0001,A0002,1,CNY,"), [(1, None)]);
    }
}
