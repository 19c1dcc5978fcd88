//! Compression and encryption. A name ends in `.zst`, `.age` or `.zst.age`, and the programs `age` and `zstd` read the file.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use age::{DecryptError, Decryptor, Encryptor, IdentityFile};

use crate::error::Error;

/// The fastest ordinary level. A higher one saves a few percent of a log, for half as much CPU time again.
const ZSTD_LEVEL: i32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Encoding {
    pub is_compressed: bool,
    pub is_encrypted: bool,
}

impl Encoding {
    pub const PLAIN: Encoding = Encoding { is_compressed: false, is_encrypted: false };

    /// Splits a name into its stem and the encoding that its end names.
    pub fn split(name: &str) -> (&str, Encoding) {
        let (name, is_encrypted) = name.strip_suffix(".age").map_or((name, false), |stem| (stem, true));
        let (name, is_compressed) = name.strip_suffix(".zst").map_or((name, false), |stem| (stem, true));
        (name, Encoding { is_compressed, is_encrypted })
    }

    pub fn suffix(self) -> &'static str {
        match (self.is_compressed, self.is_encrypted) {
            (false, false) => "",
            (true, false) => ".zst",
            (false, true) => ".age",
            (true, true) => ".zst.age",
        }
    }
}

/// The recipients for whom files are encrypted, and the file with the identities that decrypt them.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// Public keys that [`encryptor`] accepts.
    recipients: Vec<String>,
    /// Read at each use, so that it may be replaced while a member runs.
    identity_file: Option<PathBuf>,
}

impl Keys {
    /// Takes `recipients` separated by commas. The error does not repeat a malformed one, which may be a secret key.
    pub fn new(recipients: &str, identity_file: Option<PathBuf>) -> Result<Keys, &'static str> {
        let recipients = recipients.split(',').map(str::trim).filter(|text| !text.is_empty());
        let recipients: Vec<String> = recipients.map(str::to_owned).collect();
        if !recipients.is_empty() {
            encryptor(&recipients)?;
        }
        Ok(Keys { recipients, identity_file })
    }

    /// Returns keys that encrypt in any case: without a recipient, for the identity's own public keys.
    pub fn encrypting(self) -> Result<Keys, Error> {
        if self.encrypts() {
            return Ok(self);
        }
        let path = self.identity_file.clone().ok_or(Error::NoIdentity)?;
        let derive = || {
            let mut lines = Vec::new();
            let identities = IdentityFile::from_buffer(BufReader::new(File::open(&path)?))?;
            identities.write_recipients_file(&mut lines).map_err(io::Error::other)?;
            Keys::new(&String::from_utf8_lossy(&lines).replace('\n', ","), self.identity_file)
                .map_err(io::Error::other)
        };
        derive().map_err(Error::io("read the identity in", &path))
    }

    pub fn encrypts(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub fn has_identity(&self) -> bool {
        self.identity_file.is_some()
    }

    /// Returns the encoding of the archive's files.
    pub fn encoding(&self) -> Encoding {
        Encoding { is_compressed: true, is_encrypted: self.encrypts() }
    }

    /// Encodes what `fill` writes into `output`.
    pub fn encode(
        &self,
        encoding: Encoding,
        output: &mut dyn Write,
        fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let compress = |output: &mut dyn Write| {
            if !encoding.is_compressed {
                return fill(output);
            }
            let mut encoder = zstd::Encoder::new(output, ZSTD_LEVEL)?;
            encoder.include_checksum(true)?;
            fill(&mut encoder)?;
            encoder.finish().map(drop)
        };
        if !encoding.is_encrypted {
            return compress(output);
        }
        let mut writer = encryptor(&self.recipients).map_err(io::Error::other)?.wrap_output(output)?;
        compress(&mut writer)?;
        writer.finish().map(drop)
    }

    /// Returns a reader of the content of the file `name`. Pass its errors to [`Error::of_reader`].
    pub fn decode<'a>(&self, name: &str, input: impl Read + 'a) -> Result<Box<dyn Read + 'a>, Error> {
        let (_, encoding) = Encoding::split(name);
        let mut reader: Box<dyn Read + 'a> = Box::new(input);
        if encoding.is_encrypted {
            let path = self.identity_file.as_deref().ok_or(Error::NoIdentity)?;
            let identities = read_identities(path).map_err(Error::io("read the identity in", path))?;
            let identities = identities.iter().map(|identity| identity.as_ref() as &dyn age::Identity);
            let decrypted = Decryptor::new(reader).and_then(|file| file.decrypt(identities));
            reader = Box::new(decrypted.map_err(|error| match error {
                DecryptError::NoMatchingKeys => Error::WrongIdentity { name: name.to_owned() },
                DecryptError::Io(error) => Error::of_reader(name, error),
                error => Error::damaged(name, error),
            })?);
        }
        if encoding.is_compressed {
            reader = Box::new(zstd::Decoder::new(reader).map_err(|error| Error::of_reader(name, error))?);
        }
        Ok(reader)
    }
}

fn encryptor(recipients: &[String]) -> Result<Encryptor, &'static str> {
    let recipients = recipients.iter().map(|text| recipient(text)).collect::<Option<Vec<_>>>();
    let recipients = recipients.ok_or("expected a public key age1…, as `age-keygen -y FILE` prints it")?;
    Encryptor::with_recipients(recipients.iter().map(Box::as_ref))
        .map_err(|_| "post-quantum keys (age1pq1…) cannot be mixed with other keys")
}

#[expect(deprecated, reason = "the library prefers post-quantum keys, but most keys in use are X25519")]
fn recipient(text: &str) -> Option<Box<dyn age::Recipient>> {
    match text.parse::<age::pq::Recipient>() {
        Ok(recipient) => Some(Box::new(recipient)),
        Err(_) => Some(Box::new(text.parse::<age::x25519::Recipient>().ok()?)),
    }
}

fn read_identities(path: &Path) -> io::Result<Vec<Box<dyn age::Identity + Send + Sync>>> {
    IdentityFile::from_buffer(BufReader::new(File::open(path)?))?.into_identities().map_err(io::Error::other)
}
