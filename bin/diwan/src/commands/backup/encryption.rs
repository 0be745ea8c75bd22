//! Encryption of backups in the age format (<https://age-encryption.org/v1>).
//!
//! The keys are of the hybrid post-quantum type, because the library has deprecated plain X25519.
//!
//! The library's error messages are not printed, because a debug build loads them from the
//! library's source directory.

use std::io::{self, Read, Write};
use std::{fmt, iter};

use age::pq::Identity;
use age::secrecy::ExposeSecret as _;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor};
use diwan_storage_backup::{BackupError, EncryptingWriter, Keys};

/// Number of characters from the end of a public key that identify it in file names.
const ID_CHARS: usize = 10;

/// The reason why a key file is invalid. The messages never quote a line, which may be a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeyFileError {
    #[error("the file has no key; create one with `diwan backup --create-key FILE`")]
    NoKey,
    #[error(
        "line {0} is not a key of the form AGE-SECRET-KEY-PQ-1..., as `diwan backup --create-key` \
         writes it"
    )]
    InvalidLine(usize),
}

/// The keys of a file in the format of `age-keygen -pq`.
pub(super) struct AgeKeys {
    /// The first key encrypts. The list is not empty.
    identities: Vec<Identity>,
    id: String,
}

impl AgeKeys {
    pub(super) fn parse(content: &str) -> Result<Self, KeyFileError> {
        let mut identities = Vec::new();
        for (number, line) in (1..).zip(content.lines()) {
            // After files have been concatenated, any line can start with a byte order mark.
            let line = line.trim_start_matches('\u{feff}');
            let key = line.split('#').next().unwrap_or_default().trim();

            if !key.is_empty() {
                let identity = key.parse::<Identity>();
                identities.push(identity.or(Err(KeyFileError::InvalidLine(number)))?);
            }
        }

        let first = identities.first().ok_or(KeyFileError::NoKey)?;
        let public_key = first.to_public().to_string();
        let id = public_key[public_key.len() - ID_CHARS..].to_owned();
        Ok(Self { identities, id })
    }

    /// Returns the content of a file with one new key.
    pub(super) fn generate_file() -> String {
        let identity = Identity::generate();
        format!(
            "# created: {:.0}\n{}\n",
            jiff::Timestamp::now(),
            identity.to_string().expose_secret()
        )
    }
}

impl fmt::Debug for AgeKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgeKeys")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl Keys for AgeKeys {
    fn id(&self) -> &str {
        &self.id
    }

    fn encrypt<'a>(&self, out: &'a mut dyn Write) -> io::Result<Box<dyn EncryptingWriter + 'a>> {
        let recipient = self.identities[0].to_public();
        let encryptor = Encryptor::with_recipients(iter::once(&recipient as &dyn age::Recipient))
            .map_err(|error| io::Error::other(format!("{error:?}")))?;
        Ok(Box::new(AgeWriter(encryptor.wrap_output(out)?)))
    }

    fn decrypt<'a>(&self, input: Box<dyn Read + 'a>) -> Result<Box<dyn Read + 'a>, BackupError> {
        let identities = self
            .identities
            .iter()
            .map(|identity| identity as &dyn age::Identity);

        // Without a buffer, the library reads the header one byte at a time.
        let decryptor = Decryptor::new_buffered(io::BufReader::new(input));
        match decryptor.and_then(|decryptor| decryptor.decrypt(identities)) {
            Ok(content) => Ok(Box::new(AgeReader { content, bytes: 0 })),
            Err(DecryptError::NoMatchingKeys) => Err(BackupError::WrongKey),
            Err(DecryptError::Io(error)) if !is_damage(&error) => Err(error.into()),
            Err(_) => Err(BackupError::Undecryptable { at: 0 }),
        }
    }
}

/// Returns whether the library has caused `error`, rather than the source of the file.
fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    )
}

struct AgeWriter<'a>(StreamWriter<&'a mut dyn Write>);

impl Write for AgeWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl EncryptingWriter for AgeWriter<'_> {
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.0.finish().map(drop)
    }
}

struct AgeReader<R> {
    content: R,
    /// Number of bytes that have been decrypted.
    bytes: u64,
}

impl<R: Read> Read for AgeReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self.content.read(out) {
            Ok(count) => {
                self.bytes += count as u64;
                Ok(count)
            }
            Err(error) if is_damage(&error) => Err(io::Error::other(BackupError::Undecryptable {
                at: self.bytes,
            })),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_backup::{read_decrypted, write_encrypted};
    use proptest::prelude::*;

    use super::*;

    fn new_key() -> String {
        AgeKeys::generate_file().lines().last().unwrap().to_owned()
    }

    fn encrypt(key_file: &str, content: &[u8]) -> Vec<u8> {
        let keys = AgeKeys::parse(key_file).unwrap();
        let mut encrypted = Vec::new();
        write_encrypted(Some(&keys), &mut encrypted, |out| out.write_all(content)).unwrap();
        encrypted
    }

    fn decrypt(key_file: &str, encrypted: &[u8]) -> Result<Vec<u8>, BackupError> {
        let keys = AgeKeys::parse(key_file).unwrap();
        let mut content = Vec::new();
        read_decrypted(Some(&keys), encrypted)?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn the_first_key_encrypts_and_every_key_decrypts() {
        let old = new_key();
        let new = new_key();
        let both = format!("\u{feff}# new\r\n  {new} # since March\r\n\r\n\u{feff}{old}");

        assert_eq!(decrypt(&both, &encrypt(&old, b"a")).unwrap(), b"a");
        assert_eq!(decrypt(&new, &encrypt(&both, b"b")).unwrap(), b"b");
        assert_eq!(decrypt(&new, b"plain").unwrap(), b"plain");

        let encrypted = encrypt(&both, b"c");
        assert!(matches!(
            decrypt(&old, &encrypted),
            Err(BackupError::WrongKey)
        ));
        let without_key = read_decrypted(None, encrypted.as_slice());
        assert!(matches!(without_key, Err(BackupError::MissingKey)));
    }

    #[test]
    fn an_invalid_key_file_is_rejected_with_its_line() {
        let key = new_key();
        let public_key = key.parse::<Identity>().unwrap().to_public().to_string();

        for (content, expected) in [
            (String::new(), KeyFileError::NoKey),
            (format!("# {key}"), KeyFileError::NoKey),
            (public_key, KeyFileError::InvalidLine(1)),
            (
                format!("{key}\n\n{}", &key[..40]),
                KeyFileError::InvalidLine(3),
            ),
        ] {
            assert_eq!(AgeKeys::parse(&content).unwrap_err(), expected);
        }
    }

    #[test]
    fn a_file_that_ends_early_is_reported_as_truncated() {
        const CHUNK_BYTES: usize = 64 << 10;
        const TAG_BYTES: usize = 16;

        let key = new_key();
        let encrypted = encrypt(&key, &[7; CHUNK_BYTES + 1]);
        let first_chunk_end = encrypted.len() - 1 - TAG_BYTES;
        let header_end = first_chunk_end - CHUNK_BYTES - TAG_BYTES;

        for length in [
            5,
            60,
            header_end - 1,
            header_end,
            first_chunk_end,
            encrypted.len() - 1,
        ] {
            let error = decrypt(&key, &encrypted[..length]).unwrap_err();
            assert!(
                matches!(error, BackupError::Undecryptable { .. }),
                "{length}: {error}"
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_lines_are_not_keys(content in "(AGE-SECRET-KEY-PQ-1|[QPZRY9X8#é\u{feff}\r\n ]){0,80}") {
            prop_assert!(AgeKeys::parse(&content).is_err());
        }
    }
}
