//! The SHA-256 of a stream, computed while it is read or written.

use std::io::{self, Read, Write};

use ring::digest::{Context, SHA256};

pub(crate) struct Digesting<T> {
    stream: T,
    context: Context,
}

impl<T> Digesting<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self {
            stream,
            context: Context::new(&SHA256),
        }
    }

    /// Returns the hash of the bytes so far, in hexadecimal.
    pub(crate) fn sha256(&self) -> String {
        hex::encode(self.context.clone().finish())
    }
}

impl<T: Read> Read for Digesting<T> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(out)?;
        self.context.update(&out[..count]);
        Ok(count)
    }
}

impl<T: Write> Write for Digesting<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.stream.write(bytes)?;
        self.context.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
