//! Registration requests, and the stamps that identify their data in a push.

use diwan_wire_registry::{BaseRegister, DataBox, PublisherRegister, Request, SubscriberRegister};

pub(crate) const STAMP_PREFIX: &str = "stamp=";
pub(crate) const STAMP_DIGITS: usize = 20;

pub(crate) fn base_register(service: &str, id: String, version: i64) -> BaseRegister {
    let text = |text: &str| Some(text.to_owned());
    BaseRegister {
        instance_id: text("DEFAULT_INSTANCE_ID"),
        zone: text("DEFAULT_ZONE"),
        app_name: text("load"),
        data_id: text(service),
        group: text("DEFAULT_GROUP"),
        process_id: text("load"),
        regist_id: Some(id),
        client_id: None,
        data_info_id: Some(format!("{service}#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP")),
        ip: text("127.0.0.1"),
        port: None,
        event_type: text("REGISTER"),
        version: Some(version),
        timestamp: Some(version),
        attributes: None,
    }
}

/// Returns a registration ID in UUID format.
pub(crate) fn registration_id(kind: u32, number: usize) -> String {
    format!("{kind:08x}-0000-4000-8000-{number:012x}")
}

pub(crate) fn publisher_request(
    service: &str,
    number: usize,
    version: i64,
    data: String,
) -> Request {
    Request::PublisherRegister(PublisherRegister {
        data_list: Some(vec![DataBox { data: Some(data) }]),
        base: base_register(service, registration_id(1, number), version),
    })
}

pub(crate) fn subscriber_request(service: &str, number: usize) -> Request {
    Request::SubscriberRegister(SubscriberRegister {
        scope: Some("global".into()),
        accept_encoding: None,
        accept_multi: false,
        base: base_register(service, registration_id(2, number), 1),
    })
}

pub(crate) fn stamped_data(stamp: usize, bytes: usize) -> String {
    let mut data = format!("{STAMP_PREFIX}{stamp:0STAMP_DIGITS$}");
    while data.len() < bytes {
        data.push('x');
    }
    data
}

pub(crate) fn find_stamp(content: &[u8]) -> Option<(usize, usize)> {
    let prefix = STAMP_PREFIX.as_bytes();
    let offset = content
        .windows(prefix.len())
        .position(|part| part == prefix)?
        + prefix.len();
    let digits = std::str::from_utf8(content.get(offset..offset + STAMP_DIGITS)?).ok()?;
    Some((digits.parse().ok()?, offset))
}

/// Returns the number of instances in a push, and the number of those whose stamp is at least
/// `first_new_stamp`.
pub(crate) fn count_instances(content: &[u8], first_new_stamp: usize) -> (usize, usize) {
    let mut total = 0;
    let mut new_count = 0;
    for offset in memchr::memmem::find_iter(content, STAMP_PREFIX.as_bytes()) {
        let digits =
            content.get(offset + STAMP_PREFIX.len()..offset + STAMP_PREFIX.len() + STAMP_DIGITS);
        let stamp = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        total += 1;
        new_count += usize::from(stamp.is_some_and(|stamp: usize| stamp >= first_new_stamp));
    }
    (total, new_count)
}
