//! RSA encryption of a password with the server's public key, which `caching_sha2_password`
//! requires without TLS. Source: mysql/mysql-server:sql-common/client_authentication.cc
//!
//! The scheme is RSA-OAEP with SHA-1 (RFC 8017, 7.1.1). `ring` has no RSA encryption, so this
//! module applies the padding and leaves the constant-time arithmetic to `crypto-bigint`.

use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use crypto_bigint::{BoxedUint, Odd};
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use yasna::ASN1Result;

/// The size of a SHA-1 digest, and of the random seed of an encryption.
pub const SEED_BYTES: usize = 20;
const KEY_BITS_MIN: u32 = 2_048;
const KEY_BITS_MAX: u32 = 8_192;
/// The object identifier `rsaEncryption`.
const RSA_OID: [u64; 7] = [1, 2, 840, 113_549, 1, 1, 1];

/// A server's public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    modulus: Odd<BoxedUint>,
    exponent: u32,
}

/// A public key cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key cannot be decoded, or is not an RSA key.
    #[error("not a PEM file with an RSA `PUBLIC KEY`")]
    Malformed,
    /// The modulus has an unsupported number of bits.
    #[error("the RSA key has {0} bits, but must have {KEY_BITS_MIN} to {KEY_BITS_MAX}")]
    Size(usize),
    /// The exponent is insecure.
    #[error("the RSA key has the exponent {0}, but it must be odd and at least 3")]
    Exponent(u32),
}

/// Returns the modulus and the exponent in a `SubjectPublicKeyInfo` (RFC 5280, 4.1).
fn decode_public_key_info(der: &[u8]) -> ASN1Result<Option<(Vec<u8>, u32)>> {
    let (algorithm, (key, _)) = yasna::parse_der(der, |reader| {
        reader.read_sequence(|info| {
            let algorithm = info.next().read_sequence(|algorithm| {
                let oid = algorithm.next().read_oid()?;
                algorithm.read_optional(|parameters| parameters.read_null())?;
                Ok(oid)
            })?;
            Ok((algorithm, info.next().read_bitvec_bytes()?))
        })
    })?;

    let ((modulus, is_positive), exponent) = yasna::parse_der(&key, |reader| {
        reader.read_sequence(|key| Ok((key.next().read_bigint_bytes()?, key.next().read_u32()?)))
    })?;
    Ok((is_positive && *algorithm.components() == RSA_OID).then_some((modulus, exponent)))
}

impl PublicKey {
    /// Reads a PEM `PUBLIC KEY`, as servers send it and store it.
    /// # Errors
    /// The key is malformed or too weak.
    pub fn read(pem: &[u8]) -> Result<Self, KeyError> {
        let pem = pem::parse(pem).ok().filter(|pem| pem.tag() == "PUBLIC KEY");
        let numbers = pem.and_then(|pem| decode_public_key_info(pem.contents()).ok()?);
        let (modulus, exponent) = numbers.ok_or(KeyError::Malformed)?;

        let modulus = modulus.strip_prefix(&[0]).unwrap_or(&modulus);
        let leading_zero_bits = modulus.first().map_or(0, |byte| byte.leading_zeros());
        let bits = modulus.len() * 8 - leading_zero_bits as usize;
        if !(KEY_BITS_MIN as usize..=KEY_BITS_MAX as usize).contains(&bits) {
            return Err(KeyError::Size(bits));
        }
        if exponent < 3 || exponent.is_multiple_of(2) {
            return Err(KeyError::Exponent(exponent));
        }

        let modulus = Odd::new(BoxedUint::from_be_slice_vartime(modulus))
            .into_option()
            .ok_or(KeyError::Malformed)?;
        Ok(Self { modulus, exponent })
    }

    /// Encrypts a password for the server that sent `salt`. `seed` must be random. Returns `None`
    /// if the password is too long for this key.
    pub fn encrypt(
        &self,
        password: &[u8],
        salt: &[u8],
        seed: &[u8; SEED_BYTES],
    ) -> Option<Vec<u8>> {
        let salt = if salt.is_empty() { &[0] } else { salt };
        let terminated_password = password.iter().chain(&[0]);
        let message: Vec<u8> = terminated_password
            .zip(salt.iter().cycle())
            .map(|(byte, salt_byte)| byte ^ salt_byte)
            .collect();

        let modulus_bytes = self.modulus.bit_width().div_ceil(8) as usize;
        let padding = modulus_bytes.checked_sub(message.len() + 2 * SEED_BYTES + 2)?;
        let mut block = sha1_digest(&[]);
        block.resize(SEED_BYTES + padding, 0);
        block.push(1);
        block.extend_from_slice(&message);

        apply_mgf1_mask(&mut block, seed);
        let mut masked_seed = seed.to_vec();
        apply_mgf1_mask(&mut masked_seed, &block);

        // The leading zero byte keeps the number smaller than the modulus.
        let padded = [vec![0], masked_seed, block].concat();
        let padded = BoxedUint::from_be_slice(&padded, self.modulus.bits_precision()).ok()?;
        let parameters = BoxedMontyParams::new_vartime(self.modulus.clone());
        let power = BoxedMontyForm::new(padded, &parameters).pow(&self.exponent.into());
        let encrypted = power.retrieve().to_be_bytes();
        Some(encrypted[encrypted.len() - modulus_bytes..].to_vec())
    }
}

fn sha1_digest(parts: &[&[u8]]) -> Vec<u8> {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

/// MGF1 of RFC 8017, B.2.1.
fn apply_mgf1_mask(bytes: &mut [u8], seed: &[u8]) {
    for (counter, chunk) in (0_u32..).zip(bytes.chunks_mut(SEED_BYTES)) {
        let mask = sha1_digest(&[seed, &counter.to_be_bytes()]);
        chunk
            .iter_mut()
            .zip(mask)
            .for_each(|(byte, mask)| *byte ^= mask);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The public part of a key from `openssl genrsa 2048`.
    const PEM: &str = "\
-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA7kloIN6hszaIHxnJ3KFh
xzG43x30xzTtf9AklZKu2g4KarRweifnna6eXBoHUcqz4mzmvlU3YTCu0MnvWk4v
Qttc1XZTHqOLzOVjzagEAN4rzlOpvuqGoALH0nGPe4B+VPaFxm2YVpIlYeaj4nY1
S4f1iNckI2mQSNQ27zsS5OJOGDNB9i+KCe+qDb5+38U4m2pvZqBPrsGGE7RWzlZr
/D0OEm/gW0+Kb0Ygof7GPeil8DGBbUDkUFcU9tZApYSgAe0WAM9iciwXKKA8sXlc
Y8W2VrSGMqMXGLxrIabolyFX69LtZQWUxMh92vy3gOcwjBwhiSGjKTnz+k9P7cED
OQIDAQAB
-----END PUBLIC KEY-----";
    /// `openssl pkeyutl -decrypt -pkeyopt rsa_padding_mode:oaep` decrypts this to the salted password.
    const ENCRYPTED: &str = "\
        7abe93cdb70276231c24231c29d31f284b22484502a8acb5f86aceac581704b440d51765c57ebc6fe706c0f68f2c2026499fd43385a8debdc1f50b6ec6aff404\
        d581c18487c0b179e52aae7c4044e319b0a6c58d8333a1bed198193fbc2f148da02ef68167726b57234978566ad84b0030dc5402c3262322abd14eccfd286ffe\
        3df75aef46b41eba49da0710959c83f3ee591287ed9677d4480ba1fa66bf865276b364623fb450bbdc68782f32dd6d77f5bb96be538fdf831454bb1f4ecab9c7\
        67f392f4248b02a1941139c3dbf3110a222551bf603b0a05ef6b0a99483efe995f972d12d8af0669e377ae54b38768f221c18427e283f005e0100127bae29947";

    #[test]
    fn encrypted_password_matches_the_openssl_verified_ciphertext() {
        let key = PublicKey::read(PEM.as_bytes()).unwrap();
        let salt = b"01234567890123456789";
        let encrypted = key.encrypt("geheim-zoë".as_bytes(), salt, &[7; SEED_BYTES]);
        let text: String = encrypted
            .unwrap()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(text, ENCRYPTED);
        assert_eq!(key.encrypt(&[b'x'; 214], salt, &[7; SEED_BYTES]), None);
    }

    #[test]
    fn malformed_keys_are_rejected() {
        for (from, to) in [("PUBLIC", "PRIVATE"), ("MIIB", "MIIC"), ("-----END", "")] {
            let key = PublicKey::read(PEM.replace(from, to).as_bytes());
            assert_eq!(key, Err(KeyError::Malformed), "{from}");
        }
    }

    fn read_key_from_parts(modulus: &[u8], exponent: u32) -> Result<PublicKey, KeyError> {
        let key = yasna::construct_der(|writer| {
            writer.write_sequence(|key| {
                key.next().write_bigint_bytes(modulus, true);
                key.next().write_u32(exponent);
            });
        });

        let info = yasna::construct_der(|writer| {
            writer.write_sequence(|info| {
                let oid = RSA_OID.to_vec().into();
                info.next()
                    .write_sequence(|algorithm| algorithm.next().write_oid(&oid));
                info.next().write_bitvec_bytes(&key, key.len() * 8);
            });
        });

        PublicKey::read(pem::encode(&pem::Pem::new("PUBLIC KEY", info)).as_bytes())
    }

    #[test]
    fn weak_keys_are_rejected() {
        for (modulus, exponent, error) in [
            (&[0xff; 128][..], 65_537, KeyError::Size(1_024)),
            (&[0x7f; 256], 65_537, KeyError::Size(2_047)),
            (&[0xff; 1_025], 65_537, KeyError::Size(8_200)),
            (&[0], 65_537, KeyError::Size(0)),
            (&[0xff; 256], 1, KeyError::Exponent(1)),
            (&[0xff; 256], 65_536, KeyError::Exponent(65_536)),
            (&[0xfe; 256], 3, KeyError::Malformed),
        ] {
            assert_eq!(read_key_from_parts(modulus, exponent), Err(error));
        }
    }

    #[test]
    fn the_ciphertext_is_as_long_as_the_modulus() {
        let key = read_key_from_parts(&[0x0f; 257], 3).unwrap();
        let encrypted = key.encrypt(b"secret", b"salt", &[7; SEED_BYTES]);
        assert_eq!(encrypted.unwrap().len(), 257);
    }
}
