//! Uploads in parts.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::PathBuf;

use parking_lot::Mutex;

use super::mock::Request;
use super::*;

#[derive(Default)]
struct Store {
    uploads: BTreeMap<String, BTreeMap<String, String>>,
    object: String,
    /// Requests that contain this text lose their connection.
    breaks_at: Option<&'static str>,
    denies_lists: bool,
}

impl Store {
    fn serve(&mut self, request: &Request) -> Reply {
        let value = |name: &str| Some(request.line.split_once(name)?.1.split('&').next()?.to_owned());
        let method = request.line.split(' ').next().unwrap();
        match (method, value("uploadId=")) {
            _ if self.breaks_at.is_some_and(|text| request.line.contains(text)) => return Reply::Close,
            ("GET", _) if self.denies_lists => return refuse(403, "AccessDenied", ""),
            ("POST", None) => {
                let id = Timestamp::now().as_nanosecond().to_string();
                self.uploads.insert(id.clone(), BTreeMap::new());
                return ok(&format!("<R><UploadId>{id}</UploadId></R>"));
            }
            (_, None) => self.object = request.body.clone(),
            (_, Some(id)) if !self.uploads.contains_key(&id) => return refuse(404, "NoSuchUpload", ""),
            ("PUT", Some(id)) => {
                self.uploads
                    .get_mut(&id)
                    .unwrap()
                    .insert(value("partNumber=").unwrap(), request.body.clone());
            }
            ("POST", Some(id)) => {
                let parts = self.uploads.remove(&id).unwrap();
                self.object = parts.into_values().take(request.body.matches("<Part>").count()).collect();
            }
            ("DELETE", Some(id)) => drop(self.uploads.remove(&id)),
            _ => {}
        }
        ok("<R><ETag>e</ETag></R>")
    }
}

struct Fixture {
    dir: tempfile::TempDir,
    file: PathBuf,
    store: Arc<Mutex<Store>>,
    server: Mock,
}

impl Fixture {
    fn new(content: &str) -> Fixture {
        let (dir, store) = (tempfile::tempdir().unwrap(), Arc::<Mutex<Store>>::default());
        let (file, served) = (dir.path().join("file"), store.clone());
        fs::write(&file, content).unwrap();
        Fixture { dir, file, store, server: Mock::start(move |request| served.lock().serve(request)) }
    }

    /// Uploads with a new client, as after a restart, and stops once `stop_bytes` are done.
    fn upload(&self, stop_bytes: u64) -> Result<(), ErrorKind> {
        let mut s3 = open(&options(&self.server.url));
        s3.part_min_bytes = 4;
        let mut progress =
            |done| if done >= stop_bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        s3.upload("a", &self.file, &mut progress).map_err(|error| error.kind)
    }

    /// Finishes the upload, checks that nothing is left over, and returns the parts that it sent.
    fn finish(&self) -> Vec<String> {
        self.server.take();
        assert_eq!(self.upload(u64::MAX), Ok(()));
        assert_eq!(self.store.lock().object, fs::read_to_string(&self.file).unwrap());
        self.assert_clean();
        self.server.take().into_iter().filter(|it| it.line.starts_with("PUT")).map(|it| it.body).collect()
    }

    fn assert_clean(&self) {
        assert_eq!((self.store.lock().uploads.len(), fs::read_dir(&self.dir).unwrap().count()), (0, 1));
    }
}

#[test]
fn parts_have_equal_sizes() {
    assert_eq!(Fixture::new("").finish(), [""]);
    assert_eq!(Fixture::new("abcd").finish(), ["abcd"]);
    assert_eq!(Fixture::new("abcdefgh").finish(), ["abcd", "efgh"]);
    assert_eq!(Fixture::new("abcdefghi").finish(), ["abcd", "efgh", "i"]);
}

#[test]
fn a_broken_upload_resumes_after_a_restart() {
    let fixture = Fixture::new("abcdefghi");
    fixture.store.lock().breaks_at = Some("partNumber=2");
    assert_eq!(fixture.upload(u64::MAX), Err(ErrorKind::Failed));
    fixture.store.lock().breaks_at = None;
    assert_eq!(fixture.finish(), ["efgh", "i"]);
}

#[test]
fn an_upload_starts_over_if_the_server_lost_it() {
    for denies_lists in [false, true] {
        let fixture = Fixture::new("abcdefghi");
        assert_eq!(fixture.upload(8), Err(ErrorKind::Stopped));
        *fixture.store.lock() = Store { denies_lists, ..Store::default() };
        assert_eq!(fixture.finish()[usize::from(denies_lists)..], ["abcd", "efgh", "i"]);
    }
}

#[test]
fn an_upload_starts_over_if_the_file_changed() {
    let fixture = Fixture::new("abcdefghi");
    assert_eq!(fixture.upload(4), Err(ErrorKind::Stopped));
    fs::write(&fixture.file, "ABCDE").unwrap();
    assert_eq!(fixture.finish(), ["ABCD", "E"]);
}

#[test]
fn abandoning_discards_the_parts() {
    let fixture = Fixture::new("abcdefghi");
    assert_eq!(fixture.upload(4), Err(ErrorKind::Stopped));
    assert_eq!(open(&options(&fixture.server.url)).abandon("a", &fixture.file), Ok(()));
    fixture.assert_clean();
}

#[test]
fn an_upload_can_be_stopped_while_the_server_is_silent() {
    let fixture = Fixture { server: Mock::start(|_| Reply::Silence), ..Fixture::new("abcdefghi") };
    assert_eq!(fixture.upload(0), Err(ErrorKind::Stopped));
}

#[test]
fn an_error_in_the_body_of_a_completion_fails_the_upload() {
    let mut store = Store::default();
    let server = Mock::start(move |request| match request.body.contains("<Part>") {
        true => reply(200, "", " <Error><Code>EntityTooSmall</Code><ETag>e</ETag></Error>"),
        false => store.serve(request),
    });
    assert_eq!(Fixture { server, ..Fixture::new("abcdefghi") }.upload(u64::MAX), Err(ErrorKind::Failed));
}
