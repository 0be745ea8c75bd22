//! Fuzz targets of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use crate::apollo::{read_access_keys, read_export};

/// Reads `data` as a list of access keys, as an export of Apollo, and as each kind of entry in one.
pub fn fuzz_apollo(data: &[u8]) {
    // Either result is acceptable. The readers must only not panic.
    let _ = read_access_keys(&String::from_utf8_lossy(data));
    let _ = read_export(data, None);
    for name in [
        "a/PRO/a+b+c.properties",
        "a/PRO/a+b+c.yml",
        "a+c.appnamespace.metadata",
    ] {
        let file = diwan_wire_zip::write(&[(name.to_owned(), data.to_vec())]);
        let _ = read_export(&file.unwrap_or_default(), None);
    }
}

/// Returns typical entries and a whole export as fuzz seeds.
pub fn apollo_seeds() -> Vec<Vec<u8>> {
    let items = br##"[{"key":"content","value":"a: 1","comment":"# why","lineNum":2},{"key":""}]"##;
    let name = "owner/shop/PRO/shop+default+application.properties";
    vec![
        diwan_wire_zip::write(&[(name.to_owned(), items.to_vec())]).unwrap_or_default(),
        items.to_vec(),
        br#"{"name":"c","appId":"a","isPublic":true}"#.to_vec(),
        b"AppId\tSecret\nshop\tsecret\n".to_vec(),
    ]
}

/// Reads `data` as an ACL file of RocketMQ, as a list of its ACLs, and as a name server's messages.
pub fn fuzz_rocketmq(data: &[u8]) {
    crate::rocketmq::fuzz_acl(data);
    diwan_wire_rocketmq::name_server::fuzz_parsers(data);
}

/// Returns typical inputs of [`fuzz_rocketmq`] as fuzz seeds.
pub fn rocketmq_seeds() -> Vec<Vec<u8>> {
    let file =
        "accounts:\n- accessKey: a\n  secretKey: b\n  defaultTopicPerm: PUB\n  topicPerms: [t=SUB]";
    let acls = r#"[{"subject":"User:a","policies":[{"policyType":"Custom","entries":[
        {"resource":"Topic:o*","actions":["Pub"],"sourceIps":[],"decision":"Allow"}]}]}]"#;
    let mut seeds = diwan_wire_rocketmq::name_server::seeds();
    seeds.extend([file.into(), acls.into()]);
    seeds
}

/// Reads `data` as an SQL dump of Nacos, with all of its configurations.
pub fn fuzz_nacos_dump(data: &[u8]) {
    if let Ok(source) = crate::nacos_dump::read_dump(data, None, jiff::tz::TimeZone::UTC) {
        // Either result is acceptable. The reader must only not panic.
        (0..source.item_count).map(source.read_item).for_each(drop);
    }
}

/// Returns a dump with every table as a fuzz seed.
pub fn nacos_dump_seeds() -> Vec<Vec<u8>> {
    vec![include_bytes!("nacos_dump/example.sql").to_vec()]
}
