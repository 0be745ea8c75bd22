//! Propagation of the xid in HTTP headers, independent of any HTTP library.
//!
//! Seata's clients and servers use the same header. Source:
//! apache/incubator-seata:integration/http/src/main/java/org/apache/seata/integration/http/
//! {TransactionPropagationInterceptor,AbstractHttpExecutor}.java.

use crate::current_xid;

/// Name of the xid header. Java spells it `TX_XID`, but header names are case-insensitive.
pub const XID_HEADER: &str = "tx_xid";

/// Returns the header to add to an outgoing request, or `None` outside a transaction.
pub fn header() -> Option<(&'static str, String)> {
    Some((XID_HEADER, current_xid()?))
}

/// Extracts the xid from a request's headers, for use with
/// [`in_transaction`](crate::in_transaction). Names are matched case-insensitively.
pub fn xid_of<'h>(headers: impl IntoIterator<Item = (&'h str, &'h [u8])>) -> Option<String> {
    let mut headers = headers.into_iter();
    let (_, value) = headers.find(|(name, _)| name.eq_ignore_ascii_case(XID_HEADER))?;
    let xid = std::str::from_utf8(value).ok()?.trim();
    (!xid.is_empty()).then(|| xid.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::in_transaction;

    #[tokio::test]
    async fn xid_round_trips_through_http_headers() {
        assert_eq!(header(), None);
        let (name, value) = in_transaction("10.0.0.1:8091:7", async { header() })
            .await
            .unwrap();
        let headers = [("host", &b"x"[..]), (name, value.as_bytes())];
        assert_eq!(xid_of(headers).as_deref(), Some("10.0.0.1:8091:7"));

        for (name, value, xid) in [
            ("TX_XID", &b" 1 "[..], Some("1")),
            ("TX_XID", b"", None),
            ("TX_XID", b"\xff", None),
            ("TX-XID", b"1", None),
        ] {
            assert_eq!(xid_of([(name, value)]).as_deref(), xid, "{name}: {value:?}");
        }
    }
}
