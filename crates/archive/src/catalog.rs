//! Lists, reads and writes the files of timelines. Files with names that are not ours are ignored.

use std::io::Read;
use std::sync::Arc;

use blobs::{Blob, Blobs};
use bytes::Bytes;

use crate::encoding::{Encoding, Keys};
use crate::error::Error;
use crate::mark::Mark;
use crate::names::{BaseName, MarkName, Name, PieceName, Timeline};
use crate::piece::Piece;

const TOP_FOLDER: &str = "archive";

#[derive(Clone)]
pub struct Archive {
    pub blobs: Arc<dyn Blobs>,
    pub keys: Keys,
}

/// A file of a timeline, with the meaning of its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<N> {
    pub name: N,
    pub blob: Blob,
}

/// The files of one timeline, each kind in the order of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Catalog {
    pub timeline: Timeline,
    pub bases: Vec<Stored<BaseName>>,
    pub pieces: Vec<Stored<PieceName>>,
    pub marks: Vec<Stored<MarkName>>,
}

impl Archive {
    /// Returns the timelines, oldest first. One without a base is just beginning, or was abandoned.
    pub fn timelines(&self) -> Result<Vec<Timeline>, Error> {
        Ok(self.blobs.children(TOP_FOLDER)?.folders.iter().filter_map(|name| Timeline::parse(name)).collect())
    }

    /// Lists all files of a timeline. A week of log takes about 60 requests.
    pub fn catalog(&self, timeline: Timeline) -> Result<Catalog, Error> {
        let (bases, marks) = (self.list(timeline, None)?, self.list(timeline, None)?);
        Ok(Catalog { timeline, bases, marks, pieces: self.list(timeline, None)? })
    }

    /// Lists the files of one kind, or those that sort after `after`.
    pub fn list<N: Name>(&self, timeline: Timeline, after: Option<&N>) -> Result<Vec<Stored<N>>, Error> {
        let folder = folder::<N>(timeline);
        let after = after.map(|name| format!("{folder}/{name}"));
        Ok(self.blobs.list(&folder, after.as_deref())?.into_iter().filter_map(stored).collect())
    }

    /// Returns the piece that reaches furthest among those of the timeline's last hour.
    pub fn end(&self, timeline: Timeline) -> Result<Option<PieceName>, Error> {
        let log = folder::<PieceName>(timeline);
        for hour in self.blobs.children(&log)?.folders.iter().rev() {
            let pieces =
                self.blobs.list(&format!("{log}/{hour}"), None)?.into_iter().filter_map(stored::<PieceName>);
            if let Some(end) = pieces.map(|piece| piece.name).max_by_key(|name| (name.last.index, name.time))
            {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Returns the name of the blob in which a new file is stored.
    pub fn blob_name<N: Name>(&self, timeline: Timeline, name: &N) -> String {
        format!("{}/{name}{}", folder::<N>(timeline), self.keys.encoding().suffix())
    }

    /// Encodes and stores a small file. Returns the number of bytes sent.
    pub fn write<N: Name>(&self, timeline: Timeline, name: &N, content: &[u8]) -> Result<u64, Error> {
        let name = self.blob_name(timeline, name);
        let mut encoded = Vec::new();
        let written =
            self.keys.encode(self.keys.encoding(), &mut encoded, |output| output.write_all(content));
        written.map_err(Error::io("encode", name.as_ref()))?;
        let size_bytes = encoded.len() as u64;
        self.blobs.put(&name, encoded.into())?;
        Ok(size_bytes)
    }

    /// Returns a reader of a file's decoded content. Pass its errors to [`Error::of_reader`].
    pub fn open(&self, blob: &Blob) -> Result<Box<dyn Read + '_>, Error> {
        self.keys.decode(&blob.name, blobs::Reader::new(&*self.blobs, blob.clone()))
    }

    /// Reads and decodes a small file.
    pub fn read(&self, blob: &Blob) -> Result<Bytes, Error> {
        let mut content = Vec::new();
        self.open(blob)?.read_to_end(&mut content).map_err(|error| Error::of_reader(&blob.name, error))?;
        Ok(content.into())
    }

    pub fn write_piece(&self, timeline: Timeline, name: &PieceName, piece: &Piece) -> Result<u64, Error> {
        self.write(timeline, name, &piece.encode())
    }

    pub fn read_piece(&self, piece: &Stored<PieceName>) -> Result<Piece, Error> {
        Piece::decode(&piece.name, self.read(&piece.blob)?)
            .map_err(|reason| Error::damaged(&piece.blob.name, reason))
    }

    pub fn write_mark(&self, timeline: Timeline, mark: &Mark) -> Result<u64, Error> {
        self.write(timeline, &mark.name, serde_json::json!(mark.digest).to_string().as_bytes())
    }

    pub fn read_mark(&self, mark: &Stored<MarkName>) -> Result<Mark, Error> {
        let digest = serde_json::from_slice(&self.read(&mark.blob)?);
        Ok(Mark { name: mark.name, digest: digest.map_err(|error| Error::damaged(&mark.blob.name, error))? })
    }
}

fn folder<N: Name>(timeline: Timeline) -> String {
    format!("{TOP_FOLDER}/{timeline}/{}", N::FOLDER)
}

fn stored<N: Name>(blob: Blob) -> Option<Stored<N>> {
    let name = N::parse(Encoding::split(blob.name.rsplit('/').next()?).0)?;
    Some(Stored { name, blob })
}
