//! Tests against mocks on loopback. They never see the process's variables.

mod credentials;
mod mock;
mod upload;

use std::time::Duration;
use std::{fs, thread};

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::fmt::rfc2822::DateTimePrinter;
use jiff::{SignedDuration, Timestamp};
use transport::tls::TlsOptions;

use super::*;
use mock::{Mock, Reply, ok, refuse, reply};

const NO_METADATA: (&str, &str) = ("AWS_EC2_METADATA_DISABLED", "true");

fn options(endpoint: &str) -> S3Options {
    let mut options = S3Options::new("b".parse().unwrap());
    (options.folder, options.endpoint) = ("eu".parse().unwrap(), Some(endpoint.parse().unwrap()));
    options
}

fn open(options: &S3Options) -> S3 {
    let keys = [NO_METADATA, ("AWS_ACCESS_KEY_ID", "the-access-key"), ("AWS_SECRET_ACCESS_KEY", "secret\n")];
    S3::open_with(options, &Variables::of(&keys)).unwrap()
}

fn put(s3: &S3) -> Result<(), String> {
    s3.put("a", "abc".into()).map_err(|error| error.text)
}

#[test]
fn a_put_is_signed_with_the_hash_of_its_body() {
    let server = Mock::start(|_| ok(""));
    let s3 = open(&options(&server.url));
    assert!(server.take().is_empty());
    thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(|| (0..5).for_each(|_| put(&s3).unwrap())))));
    let requests = server.take();
    assert_eq!((requests.len(), &*requests[0].line, &*requests[0].body), (40, "PUT /b/eu/a", "abc"));
    // Source: FIPS 180-2, appendix B.1.
    assert!(requests[0].head.contains("x-amz-content-sha256: ba7816bf8f01cfea414140de5dae2223"));
    // A member may drop it on a tokio worker.
    runtime::Builder::new_current_thread().build().unwrap().block_on(async { drop(s3) });
}

#[test]
fn refusals_are_one_line_with_a_hint() {
    let late = Timestamp::now() + SignedDuration::from_secs(380);
    let late = format!("Date: {}\r\n", DateTimePrinter::new().timestamp_to_rfc9110_string(&late).unwrap());
    let mismatch = "<Error><Code>SignatureDoesNotMatch</Code></Error>";
    for (answer, expected) in [
        (reply(403, &late, mismatch), "403 SignatureDoesNotMatch (the clock is 6 min off)"),
        (reply(403, "", mismatch), "403 SignatureDoesNotMatch (check the secret key)"),
        (
            reply(301, "x-amz-bucket-region: eu-west-1\r\n", ""),
            "301 Moved Permanently (the bucket is not in us-east-1: set --s3-region=eu-west-1)",
        ),
        (refuse(403, "Odd", "key the-access-key\n\x1b[2J&amp;"), "403 Odd (key ***\\n\\u{1b}[2J&)"),
    ] {
        let mut answer = Some(answer);
        let server = Mock::start(move |_| answer.take().unwrap());
        assert_eq!(put(&open(&options(&server.url))), Err(format!("PUT s3://b/eu/a: {expected}")));
    }
}

#[test]
fn only_a_missing_key_counts_as_not_found() {
    for (code, is_missing) in [("NoSuchKey", true), ("NoSuchBucket", false), ("", false)] {
        let server = Mock::start(move |_| refuse(404, code, ""));
        let s3 = open(&options(&server.url));
        assert_eq!(s3.read("a", 0..1).unwrap_err().kind == ErrorKind::NotFound, is_missing);
        assert_eq!(s3.delete(&["a".to_owned()]).is_ok(), is_missing);
        assert_eq!(server.take()[1].line, "DELETE /b/eu/a");
        assert_eq!(s3.list("", None).unwrap_err().kind, ErrorKind::Failed);
    }
}

#[test]
fn a_range_must_arrive_whole() {
    let server = Mock::start(|_| reply(206, "Content-Range: bytes 1-2/3\r\n", "bc"));
    let s3 = open(&options(&server.url));
    assert_eq!(s3.read("a", 1..3), Ok("bc".into()));
    assert!(s3.read("a", 1..4).is_err() && s3.read("a", 0..2).is_err());
}

#[test]
fn a_request_is_retried_twice() {
    let mut answers = [Reply::Close, refuse(503, "SlowDown", ""), ok("")].into_iter();
    let server = Mock::start(move |_| answers.next().unwrap_or(refuse(500, "InternalError", "")));
    let s3 = open(&options(&server.url));
    assert_eq!(put(&s3), Ok(()));
    assert_eq!(put(&s3), Err("PUT s3://b/eu/a: 500 InternalError".to_owned()));
    assert_eq!(server.take().len(), 6);
}

#[test]
fn a_silent_connection_fails_before_the_timeout() {
    let server = Mock::start(|_| Reply::Silence);
    let mut s3 = open(&options(&server.url));
    let route = Route::new(&s3.address.bucket_url, Trust::Any, &Proxy::None, &Variables::of(&[])).unwrap();
    s3.http =
        Http::new(route, Limits { request: Duration::from_secs(600), stall: Duration::from_millis(500) });
    let error = s3.list("", None).unwrap_err().text;
    assert!(error.ends_with(": no data for 500ms"), "{error}");
}

#[test]
fn md5_is_sent_once_the_server_demands_it() {
    // Source: RFC 1321, appendix A.5.
    let server =
        Mock::start(|request| match request.head.contains("content-md5: kAFQmDzST7DWlj99KOF/cg==") {
            true => ok(""),
            false => refuse(400, "InvalidRequest", "Content-MD5 HTTP header is required"),
        });
    let s3 = open(&options(&server.url));
    assert_eq!((put(&s3), put(&s3), server.take().len()), (Ok(()), Ok(()), 3));
}

#[test]
fn a_list_spans_pages_and_skips_unusable_keys() {
    let page = |keys: &[&str], rest: &str| {
        let objects =
            keys.iter().map(|key| format!("<Contents><Key>eu/{key}</Key><Size>7</Size></Contents>"));
        ok(&format!(
            "<?xml version=\"1.0\"?><ListBucketResult>{}{rest}</ListBucketResult>",
            objects.collect::<String>()
        ))
    };
    let more = "<IsTruncated>true</IsTruncated><NextContinuationToken>t+/=</NextContinuationToken>";
    let folders =
        ["eu/x/", "eu//"].map(|it| format!("<CommonPrefixes><Prefix>{it}</Prefix></CommonPrefixes>"));
    let mut answers = [
        page(&["x/a", "x/b&amp;c", "x//d", "x/e/", "x/f\x1b"], more),
        page(&["x/g/h"], ""),
        page(&[""], &folders.concat()),
        ok("<html><body>Welcome</body></html>"),
        page(&[], more),
        page(&[], more),
    ]
    .into_iter();
    let server = Mock::start(move |_| answers.next().unwrap());
    let s3 = open(&options(&server.url));
    let names: Vec<String> = s3.list("x", Some("x/a")).unwrap().into_iter().map(|blob| blob.name).collect();
    assert_eq!(names, ["x/b&c", "x/g/h"]);
    assert_eq!(
        server.take()[1].line,
        "GET /b?list-type=2&prefix=eu%2Fx%2F&start-after=eu%2Fx%2Fa&continuation-token=t%2B%2F%3D"
    );
    assert_eq!(s3.children(""), Ok(Children { folders: vec!["x".to_owned()], blobs: Vec::new() }));
    assert!(s3.children("").unwrap_err().text.contains("no list of S3"));
    assert!(s3.children("").unwrap_err().text.contains("cannot continue"));
}

#[test]
fn a_proxy_forwards_plain_requests_and_tunnels_the_others() {
    let proxy =
        Mock::start(|request| if request.line.starts_with("PUT") { ok("") } else { reply(407, "", "") });
    let target = Mock::start(|_| ok(""));
    let through = |endpoint: &str| {
        let proxy = proxy.url.replace("://", "://Aladdin:open%20sesame@").parse().unwrap();
        put(&open(&S3Options { proxy, skip_ssl_verify: true, ..options(endpoint) }))
    };
    assert_eq!(through(&target.url), Ok(()));
    let error = through(&target.url.replace("http", "https")).unwrap_err();
    assert!(error.contains("through --s3-proxy 127.0.0.1:") && !error.contains("sesame"), "{error}");
    let requests = proxy.take();
    assert_eq!(requests[0].line, format!("PUT {}/b/eu/a", target.url));
    assert_eq!(requests[1].line, target.url.replace("http://", "CONNECT "));
    assert!(requests.iter().all(|it| it.head.contains("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==")));
}

#[test]
fn the_server_is_verified() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (cert_file, key_file) = (dir.path().join("cert"), dir.path().join("key"));
    fs::write(&cert_file, made.cert.pem()).unwrap();
    fs::write(&key_file, made.signing_key.serialize_pem()).unwrap();
    let tls =
        TlsOptions { cert_file: Some(cert_file.clone()), key_file: Some(key_file), ..TlsOptions::default() };
    let server = Mock::start_with(Some(tls.server_config(&[]).unwrap()), |_| ok(""));
    let trusting = |endpoint_ca: String| put(&open(&S3Options { endpoint_ca, ..options(&server.url) }));
    assert_eq!(trusting(cert_file.display().to_string()), Ok(()));
    assert_eq!(trusting(BASE64_STANDARD.encode(made.cert.pem())), Ok(()));
    assert_eq!(put(&open(&S3Options { skip_ssl_verify: true, ..options(&server.url) })), Ok(()));
    let plain = Mock::start(|_| ok(""));
    for (result, expected) in [
        (trusting(String::new()), "(name the server's CA with --s3-endpoint-ca)"),
        (trusting("/missing".to_owned()), "--s3-endpoint-ca: open /missing: no such file or directory"),
        (put(&open(&options(&server.url.replace("https", "http")))), "begin --s3-endpoint with https://)"),
        (put(&open(&options(&plain.url.replace("http://", "")))), "begin --s3-endpoint with http://)"),
    ] {
        assert!(result.as_ref().is_err_and(|error| error.ends_with(expected)), "{result:?}");
    }
}
