//! Versions of editable objects, with which a change is rejected if its author has not seen the
//! current object.

use serde::{Deserialize, Serialize};

use crate::{ApiError, ErrorCode, Reason};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct VersionQuery {
    /// Changes the object only if it has this version. 0 requires that it does not exist.
    pub expected_version: Option<u64>,
}

impl VersionQuery {
    /// Fails unless the object has the expected version. `current` is `None` if it does not exist.
    /// The caller must ensure that the object does not change between this check and its write.
    pub fn check(self, kind: &str, name: &str, current: Option<u64>) -> Result<(), ApiError> {
        match self.expected_version {
            None => Ok(()),
            Some(expected) if expected == current.unwrap_or(0) => Ok(()),
            Some(0) => Err(ApiError::already_exists(kind, name)),
            Some(_) => Err(ApiError::edit_conflict(kind, name)),
        }
    }
}

impl ApiError {
    /// Creates the error for an object that was changed after the caller had read it.
    pub fn edit_conflict(kind: &str, name: &str) -> Self {
        let message = format!("{kind} {name} was changed in the meantime: read it again");
        Self::new(ErrorCode::Conflict, message).with_reason(Reason::EditConflict, &[])
    }
}

/// Returns a version that depends only on the content, so it needs no stored counter. It is never
/// 0, and JavaScript represents it exactly. The content must not include a secret.
pub fn content_version(content: &impl Serialize) -> u64 {
    hash_bytes(&serde_json::to_vec(content).unwrap_or_default())
}

/// Computes FNV-1a, and folds it to 52 bits.
fn hash_bytes(bytes: &[u8]) -> u64 {
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    ((hash ^ (hash >> 52)) & ((1 << 52) - 1)) + 1
}
