//! Messages that the server pushes to subscribers.

use std::collections::BTreeMap;

use diwan_wire_hessian::Hessian;
use prost::Message as _;

use crate::codec::Codec;
use crate::message::Push;
use crate::pb::CompressedPb;

/// One data item that an instance publishes.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.DataBox")]
pub struct DataBox {
    /// Arbitrary data. SOFARPC publishes a URL.
    pub data: Option<String>,
}

/// A push of a service's instances to some of the subscribers on a connection.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.ReceivedData")]
pub struct ReceivedData {
    /// Data ID of the service.
    pub data_id: Option<String>,
    /// Group of the service.
    pub group: Option<String>,
    /// Tenant of the service.
    pub instance_id: Option<String>,
    /// Data centre that the instances belong to.
    pub segment: Option<String>,
    /// Scope of the subscription.
    pub scope: Option<String>,
    /// Version of the list; see [`crate::Version`].
    pub version: Option<i64>,
    /// The subscriber's own cell.
    pub local_zone: Option<String>,
    /// Registration IDs of the subscribers.
    pub subscriber_regist_ids: Option<Vec<String>>,
    /// Number of instances per cell, for a push that omits some of them.
    pub data_count: Option<BTreeMap<String, i32>>,
    /// Instances by cell. A client ignores an absent map, whereas an empty map clears its list.
    ///
    /// This field is encoded last; see [`ReceivedData::encode_with`].
    pub data: Option<Zones>,
}

/// Instances by cell.
pub type Zones = BTreeMap<String, Vec<DataBox>>;

impl ReceivedData {
    /// Encodes only the instances, so that many pushes can reuse them through
    /// [`ReceivedData::encode_with`].
    pub fn encode_instances(zones: Zones, codec: Codec) -> Vec<u8> {
        let mut out = Vec::new();
        let empty_push = Self::default();
        empty_push.clone().encode_without_instances(codec, &mut out);
        let prefix_length = out.len();
        out.clear();
        let full_push = Self {
            data: Some(zones),
            ..empty_push
        };
        Push::ReceivedData(full_push).encode(codec, &mut out);
        out.split_off(prefix_length)
    }

    /// Encodes compressed instances for a protobuf push; see [`ReceivedData::encode_with`].
    ///
    /// `bytes` is the uncompressed size of the output of [`ReceivedData::encode_instances`].
    pub fn encode_compressed(encoding: &str, body: &[u8], bytes: usize) -> Vec<u8> {
        let compressed = CompressedPb {
            encoding: encoding.to_owned(),
            body: body.to_vec(),
            origin_body_size: i32::try_from(bytes).unwrap_or(i32::MAX),
        };
        compressed.encode_to_vec()
    }

    /// Appends this push with instances that are already encoded. `self.data` is ignored.
    pub fn encode_with(self, instances: &[u8], codec: Codec, out: &mut Vec<u8>) {
        self.encode_without_instances(codec, out);
        out.extend_from_slice(instances);
    }

    /// Encodes everything except the instances.
    ///
    /// In Hessian they are the last field, so its one-byte null is removed. In protobuf they are a
    /// separate field that can be appended.
    fn encode_without_instances(self, codec: Codec, out: &mut Vec<u8>) {
        let header = Self { data: None, ..self };
        Push::ReceivedData(header).encode(codec, out);
        if matches!(codec, Codec::Hessian(_)) {
            out.pop();
        }
    }
}

/// Like [`ReceivedData`], for several data centres.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.MultiReceivedData")]
pub struct MultiReceivedData {
    /// Data ID of the service.
    pub data_id: Option<String>,
    /// Group of the service.
    pub group: Option<String>,
    /// Tenant of the service.
    pub instance_id: Option<String>,
    /// Scope of the subscription.
    pub scope: Option<String>,
    /// The subscriber's own data centre.
    pub local_segment: Option<String>,
    /// The subscriber's own cell.
    pub local_zone: Option<String>,
    /// Registration IDs of the subscribers.
    pub subscriber_regist_ids: Option<Vec<String>>,
    /// Instances by data centre.
    pub multi_data: Option<BTreeMap<String, MultiSegmentData>>,
}

/// One data centre of a [`MultiReceivedData`].
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.MultiSegmentData")]
pub struct MultiSegmentData {
    /// Name of the data centre.
    pub segment: Option<String>,
    /// Compression algorithm of `zip_data`.
    pub encoding: Option<String>,
    /// Version of the list; see [`crate::Version`].
    pub version: i64,
    /// A compressed `ReceivedDataBodyPb`.
    pub zip_data: Option<diwan_wire_hessian::Bytes>,
    /// Instances by cell.
    pub unzip_data: Option<BTreeMap<String, Vec<DataBox>>>,
    /// Number of instances per cell.
    pub data_count: Option<BTreeMap<String, i32>>,
}

/// A push of a configuration value.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.ReceivedConfigData")]
pub struct ReceivedConfigData {
    /// Data ID of the configuration.
    pub data_id: Option<String>,
    /// Group of the configuration.
    pub group: Option<String>,
    /// Tenant of the configuration.
    pub instance_id: Option<String>,
    /// Version of the value; see [`crate::Version`].
    pub version: Option<i64>,
    /// Registration IDs of the watchers.
    pub configurator_regist_ids: Option<Vec<String>>,
    /// The value, or `None` if it was never set.
    pub data_box: Option<DataBox>,
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use super::*;

    #[test]
    fn compressed_instances_use_separate_protobuf_fields() {
        let head = ReceivedData {
            data_id: Some("s".into()),
            ..ReceivedData::default()
        };
        let mut out = Vec::new();
        let compressed = ReceivedData::encode_compressed("zstd", b"body", 9);
        head.encode_with(&compressed, Codec::Protobuf, &mut out);

        let decoded = CompressedPb::decode(out.as_slice()).unwrap();
        assert_eq!(
            (decoded.encoding.as_str(), decoded.body.as_slice()),
            ("zstd", &b"body"[..])
        );
        assert_eq!(decoded.origin_body_size, 9);

        let class = "com.alipay.sofa.registry.common.model.client.pb.ReceivedDataPb";
        let (decoded, _) = Push::decode(class.as_bytes(), 11, &out).unwrap();
        let Push::ReceivedData(decoded) = decoded else {
            panic!("{decoded:?}");
        };
        assert_eq!(
            (decoded.data_id.as_deref(), decoded.data),
            (Some("s"), Some(Zones::new()))
        );
    }
}
