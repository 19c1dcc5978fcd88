//! Maps the page's requests to their answers.

use std::sync::Arc;

use hyper::header::{HeaderValue, LOCATION};
use hyper::{Request, StatusCode};
use k8s::Secrets;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use top::{By, Reading, Sort, Table, View};

use super::findings::{self, Finding};
use super::folder::Walk;
use super::guard::Guard;
use super::http::{self, Body, Response};
use super::monitor::{self, Snapshots};
use super::query::Query;
use super::{assets, value, watch};

/// Limit on concurrent listings and reads of values. Further requests wait.
const READS_MAX: usize = 4;
/// Each watch holds one of the six connections that a browser opens for all tabs. Further watches are refused.
const WATCHES_MAX: usize = 4;
/// The number of kinds on the first screen.
const OVERVIEW_KINDS: usize = 6;

pub struct Routes {
    guard: Guard,
    snapshots: Snapshots,
    reads: Semaphore,
    watches: Arc<Semaphore>,
}

impl Routes {
    pub fn new(guard: Guard, snapshots: Snapshots) -> Routes {
        let watches = Arc::new(Semaphore::new(WATCHES_MAX));
        Routes { guard, snapshots, reads: Semaphore::new(READS_MAX), watches }
    }

    pub async fn answer(&self, request: Request<()>) -> Response {
        let path = match self.guard.admit(&request) {
            Ok(path) => path,
            Err(refusal) => return http::text(refusal.status(), refusal.message()),
        };
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let from_store = |result: Result<Value, String>| match result {
            Ok(value) => http::json(&value),
            Err(message) => http::text(StatusCode::BAD_GATEWAY, &message),
        };
        match path.strip_prefix('/') {
            None => self.redirect_to_page(),
            Some("") => file("index.html"),
            Some("api/overview") => http::json(&self.overview(&query)),
            Some("api/usage") => self.usage(&query),
            Some("api/keys") => from_store(self.keys(&query).await),
            Some("api/value") => from_store(self.value(&query).await),
            Some("api/watch") => self.watch(&query),
            Some(name) => file(name),
        }
    }

    /// Adds the final slash, which the page's relative URLs need.
    fn redirect_to_page(&self) -> Response {
        let mut response = http::text(StatusCode::TEMPORARY_REDIRECT, "The address ends with a slash.");
        response.headers_mut().extend(HeaderValue::try_from(self.guard.path()).map(|path| (LOCATION, path)));
        response
    }

    /// Returns the first screen's figures. `after` is the time of the newest sample that the page already has.
    fn overview(&self, query: &Query) -> Value {
        let snapshot = self.snapshots.borrow().clone();
        let first_rows = |by, sort, count| {
            let mut table = Table::new(&snapshot.reading, &View { by, ..View::default() }, sort);
            table.truncate(count);
            table.to_json()
        };
        let busiest =
            By::ALL.into_iter().map(|by| (by.name(), first_rows(by, Sort::Writes, 1)["rows"][0].clone()));
        json!({
            "cluster": snapshot.cluster.to_json(),
            "findings": findings::all(&snapshot.cluster).iter().map(Finding::to_json).collect::<Value>(),
            "samples": snapshot.history.after(query.number("after").unwrap_or(0)),
            "reading": snapshot.reading.to_json(),
            "kinds": first_rows(By::Kind, Sort::Notable, OVERVIEW_KINDS),
            "busiest": busiest.collect::<Value>(),
        })
    }

    fn usage(&self, query: &Query) -> Response {
        let sort = query
            .texts()
            .find(|(name, _)| *name == "sort")
            .map_or(Some(Sort::Notable), |(_, text)| Sort::parse(text));
        let (Some(view), Some(sort)) = (View::from_pairs(query.texts()), sort) else {
            return http::text(StatusCode::BAD_REQUEST, "There is no such table or column.");
        };
        let reading: Arc<Reading> = self.snapshots.borrow().reading.clone();
        http::json(
            &json!({ "reading": reading.to_json(), "table": Table::new(&reading, &view, sort).to_json() }),
        )
    }

    async fn keys(&self, query: &Query) -> Result<Value, String> {
        let mut walk = Walk::new(query.bytes("prefix"), query.bytes("filter"));
        if let Some(depth) = query.number("depth") {
            walk.resume(query.bytes("from"), depth);
        }
        let _turn = self.reads.acquire().await;
        let reader = monitor::reader(&self.snapshots).await?;
        walk.run(&reader.client).await.map_err(|error| reader.explain(&error))
    }

    async fn value(&self, query: &Query) -> Result<Value, String> {
        let secrets = if query.bytes("secrets") == b"shown" { Secrets::Shown } else { Secrets::Masked };
        let _turn = self.reads.acquire().await;
        let reader = monitor::reader(&self.snapshots).await?;
        let read = value::read(&reader.client, query.bytes("key"), query.number("revision"), secrets);
        read.await.map_err(|error| reader.explain(&error))
    }

    fn watch(&self, query: &Query) -> Response {
        let Ok(permit) = self.watches.clone().try_acquire_owned() else {
            let message = format!("{WATCHES_MAX} watches are running already. Stop one in another tab.");
            return http::text(StatusCode::TOO_MANY_REQUESTS, &message);
        };
        let lines = watch::start(self.snapshots.clone(), query.bytes("prefix").to_vec(), permit);
        http::response(StatusCode::OK, "application/x-ndjson", Body::Stream(lines))
    }
}

fn file(name: &str) -> Response {
    match assets::find(name) {
        Some((content_type, text)) => http::response(StatusCode::OK, content_type, Body::whole(text)),
        None => http::text(StatusCode::NOT_FOUND, "There is no such file."),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Sends a request, and returns the open connection and the head of the response.
    async fn get(port: u16, path: &str) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(char::from(stream.read_u8().await.unwrap()));
        }
        (stream, head)
    }

    #[tokio::test]
    async fn responses_are_protected_and_a_watch_ends_with_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, guard) = (listener.local_addr().unwrap().port(), Guard::with_random_token().unwrap());
        let page = guard.path();
        let (_publisher, snapshots) = tokio::sync::watch::channel(Arc::default());
        tokio::spawn(http::serve(listener, guard, snapshots));

        for (path, status) in [
            ("/".to_owned(), 403),
            (page.clone(), 200),
            (page.trim_end_matches('/').to_owned(), 307),
            (format!("{page}../mod.rs"), 404),
            (format!("{page}api/overview"), 200),
            (format!("{page}api/usage?by=colour"), 400),
        ] {
            let (_, head) = get(port, &path).await;
            assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {head}");
            for part in ["default-src 'none'", "frame-ancestors 'none'", "no-store", "no-referrer", "nosniff"]
            {
                assert!(head.contains(part) && !head.contains("unsafe"), "{path}: {head}");
            }
        }

        let (watch, mut open) = (format!("{page}api/watch"), Vec::new());
        for _ in 0..WATCHES_MAX {
            open.push(get(port, &watch).await);
        }
        assert!(open.iter().all(|(_, head)| head.starts_with("HTTP/1.1 200 ")));
        assert!(get(port, &watch).await.1.starts_with("HTTP/1.1 429 "));
        open.pop();
        let admitted = async { while !get(port, &watch).await.1.starts_with("HTTP/1.1 200 ") {} };
        tokio::time::timeout(std::time::Duration::from_secs(60), admitted).await.unwrap();
    }
}
