//! ShardingSphere's `AES`, `SM4` and `MD5` encryptors. Source: apache/shardingsphere:infra/algorithm,
//! AESCryptographicAlgorithm and MD5MessageDigestAlgorithm; apache/shardingsphere-plugin,
//! SM4EncryptAlgorithm

use std::fmt;

use aes::Aes128;
use aes::cipher::block_padding::Pkcs7;
use aes::cipher::common::{InnerInit as _, InnerIvInit as _};
use aes::cipher::{BlockModeDecrypt as _, BlockModeEncrypt as _, KeyInit as _};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest;
use sm4::Sm4;

pub(super) const KEY_BYTES: usize = 16;

/// A deterministic transformation of a value's text.
pub(super) enum Encryptor {
    /// AES-128 in ECB mode with PKCS #7 padding, stored as Base64.
    Aes(Box<Aes128>),
    /// SM4 with PKCS #7 padding, stored in hexadecimal. The mode is CBC if there is an
    /// initialisation vector, and ECB otherwise.
    Sm4 {
        cipher: Box<Sm4>,
        iv: Option<[u8; KEY_BYTES]>,
    },
    /// A digest, which can be searched but not decrypted.
    Md5 { salt: String },
}

/// Returns the lower-case hexadecimal MD5 digest of a string with a salt appended.
pub(super) fn salted_md5(text: &str, salt: &str) -> String {
    format!("{:x}", md5::compute([text, salt].concat()))
}

impl Encryptor {
    /// Derives an AES key from a secret. Returns `None` if the digest algorithm is unknown.
    pub(super) fn aes(secret: &str, digest_name: &str) -> Option<Self> {
        let sha = |algorithm| {
            digest::digest(algorithm, secret.as_bytes())
                .as_ref()
                .to_vec()
        };

        let digest = match &*digest_name.to_ascii_uppercase().replace('-', "") {
            "MD5" => md5::compute(secret).to_vec(),
            "SHA" | "SHA1" => sha(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            "SHA256" => sha(&digest::SHA256),
            "SHA384" => sha(&digest::SHA384),
            "SHA512" => sha(&digest::SHA512),
            _ => return None,
        };

        let cipher = Aes128::new_from_slice(&digest[..KEY_BYTES]).ok()?;
        Some(Self::Aes(Box::new(cipher)))
    }

    pub(super) fn sm4(key: [u8; KEY_BYTES], iv: Option<[u8; KEY_BYTES]>) -> Self {
        let cipher = Box::new(Sm4::new(&key.into()));
        Self::Sm4 { cipher, iv }
    }

    pub(super) fn encrypt(&self, text: &str) -> String {
        match self {
            Self::Aes(cipher) => {
                let mode = ecb::Encryptor::inner_init(&**cipher);
                STANDARD.encode(mode.encrypt_padded_vec::<Pkcs7>(text.as_bytes()))
            }
            Self::Sm4 { cipher, iv: None } => {
                let mode = ecb::Encryptor::inner_init(&**cipher);
                hex::encode(mode.encrypt_padded_vec::<Pkcs7>(text.as_bytes()))
            }
            Self::Sm4 {
                cipher,
                iv: Some(iv),
            } => {
                let mode = cbc::Encryptor::inner_iv_init(&**cipher, iv.into());
                hex::encode(mode.encrypt_padded_vec::<Pkcs7>(text.as_bytes()))
            }
            Self::Md5 { salt } => salted_md5(text, salt),
        }
    }

    /// Returns the text of a stored value, or `None` if it is not a ciphertext of this key.
    pub(super) fn decrypt(&self, stored: &[u8]) -> Option<String> {
        let stored = stored.trim_ascii();
        let text = match self {
            // A column with `DEFAULT ''` holds empty strings that were never encrypted.
            Self::Aes(cipher) if !stored.is_empty() => {
                let mode = ecb::Decryptor::inner_init(&**cipher);
                mode.decrypt_padded_vec::<Pkcs7>(&STANDARD.decode(stored).ok()?)
                    .ok()?
            }
            Self::Sm4 { cipher, iv } if !stored.is_empty() => {
                let bytes = hex::decode(stored).ok()?;
                let text = match iv {
                    None => {
                        ecb::Decryptor::inner_init(&**cipher).decrypt_padded_vec::<Pkcs7>(&bytes)
                    }
                    Some(iv) => cbc::Decryptor::inner_iv_init(&**cipher, iv.into())
                        .decrypt_padded_vec::<Pkcs7>(&bytes),
                };
                text.ok()?
            }
            _ => stored.to_vec(),
        };
        String::from_utf8(text).ok()
    }
}

/// Encryptors are equal if they produce the same ciphertexts.
impl PartialEq for Encryptor {
    fn eq(&self, other: &Self) -> bool {
        // Modes of operation may differ only from the second block.
        let sample = "a sample of two blocks";
        self.encrypt(sample) == other.encrypt(sample)
    }
}

/// Omits the key and the salt.
impl fmt::Debug for Encryptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Aes(_) => "AES",
            Self::Sm4 { .. } => "SM4",
            Self::Md5 { .. } => "MD5",
        })
    }
}
