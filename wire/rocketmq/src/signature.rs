//! Signing of remoting requests with an access key.
//!
//! Source: apache/rocketmq:client/src/main/java/org/apache/rocketmq/acl/common/AclUtils.java

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac::{HMAC_SHA1_FOR_LEGACY_USE_ONLY, Key, sign};

use crate::{Command, Form};

impl Command {
    /// Adds the access key and a signature. The signature covers all field values, ordered by name,
    /// and the body, so no field may be added afterwards.
    pub fn sign(&mut self, access_key: &str, secret: &str, body: &[u8]) {
        if self.form == Form::Binary {
            // RocketMQ decodes an empty value as null, and would expect "null" in the signature.
            // Source: apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/RocketMQSerializable.java
            self.fields = self.fields.without_empty();
        }

        self.fields.add("AccessKey", access_key);
        let mut fields: Vec<(&str, &str)> = self.fields.iter().collect();
        fields.sort_unstable();
        let mut content: Vec<u8> = fields.iter().flat_map(|(_, value)| value.bytes()).collect();
        content.extend_from_slice(body);

        let key = Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        self.fields
            .add("Signature", STANDARD.encode(sign(&key, &content)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_request_is_signed_and_sent_without_its_empty_fields() {
        let signed = |tags: Option<&str>| {
            let mut command = Command::request(10, 1);
            command.form = Form::Binary;
            command.fields.add("topic", "orders");
            tags.into_iter()
                .for_each(|value| command.fields.add("tags", value));
            command.sign("key", "secret", b"body");
            command
        };
        assert_eq!(signed(Some("")), signed(None));
        assert_eq!(signed(Some("a")).fields.get("tags"), Some("a"));
    }
}
