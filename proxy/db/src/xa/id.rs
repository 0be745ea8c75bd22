//! Identifiers of transactions and of their XA branches.

use std::fmt;

/// XA format ID, as in `XA START 'gtrid','bqual',FORMAT`. The bytes spell "DWN1".
const XA_FORMAT_ID: u32 = 0x4457_4e31;
const NUMBER_BITS: u32 = 40;

/// A transaction ID: the epoch of the proxy's decision log and a sequence number within that epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId(u64);

impl TransactionId {
    pub(crate) fn new(epoch: u64, number: u64) -> Self {
        assert!(
            number >> NUMBER_BITS == 0 && epoch >> (u64::BITS - NUMBER_BITS) == 0,
            "transaction ID overflow: the limits are 2^24 epochs and 2^40 transactions per epoch"
        );
        Self(epoch << NUMBER_BITS | number)
    }

    pub(crate) fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    /// Returns the log epoch in which the transaction started.
    pub(crate) fn epoch(self) -> u64 {
        self.0 >> NUMBER_BITS
    }

    /// Parses the format that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (epoch, number) = text.split_once('-')?;
        let epoch = u64::from_str_radix(epoch, 16).ok()?;
        let number = u64::from_str_radix(number, 16).ok()?;
        let fits = number >> NUMBER_BITS == 0 && epoch >> (u64::BITS - NUMBER_BITS) == 0;
        fits.then(|| Self::new(epoch, number))
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.0 & ((1 << NUMBER_BITS) - 1);
        write!(f, "{:x}-{number:x}", self.epoch())
    }
}

/// The XID of a transaction's branch on one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Branch {
    /// ID of the decision log that decides the branch. Proxies without this log must not resolve
    /// it.
    pub(crate) log: u64,
    pub(crate) id: TransactionId,
    /// Server ID of the connection that started the branch. While it is open, no other connection
    /// can resolve the branch.
    pub(crate) connection: u32,
}

impl fmt::Display for Branch {
    /// Formats the XID in the syntax of XA statements.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            log,
            id,
            connection,
        } = self;
        write!(f, "'diwan-{log:016x}-{id}','{connection}',{XA_FORMAT_ID}")
    }
}

impl Branch {
    /// Parses the format ID, gtrid length and data columns of an `XA RECOVER` row. Returns `None`
    /// for a branch of another transaction manager.
    pub(crate) fn from_recover_row(
        format: &[u8],
        gtrid_length: &[u8],
        data: &[u8],
    ) -> Option<Self> {
        let text = |bytes| std::str::from_utf8(bytes).ok();
        if text(format)?.parse() != Ok(XA_FORMAT_ID) {
            return None;
        }
        let (gtrid, bqual) = text(data)?.split_at_checked(text(gtrid_length)?.parse().ok()?)?;
        let (log, id) = gtrid.strip_prefix("diwan-")?.split_once('-')?;
        Some(Self {
            log: u64::from_str_radix(log, 16).ok()?,
            id: TransactionId::parse(id)?,
            connection: bqual.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xid_is_formatted_and_parsed_back() {
        let branch = Branch {
            log: 0xfeed,
            id: TransactionId::new(3, 0xabc),
            connection: 77,
        };

        let text = "'diwan-000000000000feed-3-abc','77',1146572337";
        assert_eq!(branch.to_string(), text);

        let data = b"diwan-000000000000feed-3-abc77";
        assert_eq!(
            Branch::from_recover_row(b"1146572337", b"28", data),
            Some(branch)
        );
        assert_eq!(Branch::from_recover_row(b"1", b"28", data), None);
        assert_eq!(Branch::from_recover_row(b"1146572337", b"99", data), None);
        assert_eq!(Branch::from_recover_row(b"1146572337", b"2", b"ab"), None);

        assert_eq!(TransactionId::parse("3-abc"), Some(branch.id));
        assert_eq!(TransactionId::parse("3-fffffffffffff"), None);

        let largest = Branch {
            log: u64::MAX,
            id: TransactionId::new((1 << 24) - 1, (1 << 40) - 1),
            connection: u32::MAX,
        };
        assert!(
            largest
                .to_string()
                .find(',')
                .is_some_and(|offset| offset <= 66)
        );
    }
}
