//! Certificate verification errors. The texts are those of Go's `crypto/x509`, because scripts search logs
//! for them.

use std::fmt;
use std::time::Duration;

use rustls::{CertificateError, Error};
use rustls_pki_types::{ServerName, UnixTime};
use x509_parser::time::ASN1Time;

use super::signature::RSA_BITS_MIN;

/// The reason why a certificate is rejected. Times are Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VerifyError {
    Malformed,
    /// An RSA key below [`RSA_BITS_MIN`]. Go accepts shorter keys.
    ShortKey {
        bits: usize,
    },
    UnhandledExtension,
    NotYetValid {
        now: i64,
        begin: i64,
    },
    Expired {
        now: i64,
        end: i64,
    },
    /// The leaf is not valid for the host. The text comes from [`super::names::Names::mismatch`].
    Name(String),
    /// No chain leads to a trusted root.
    UnknownAuthority {
        hint: Option<Hint>,
    },
    /// An intermediate is not a CA. For a root, this is reported as a [`Hint`].
    NoAuthority,
    TooManyIntermediates,
    IncompatibleUsage,
    /// A name violates a CA's name constraints.
    NameConstraint(String),
    Policies,
}

/// The reason why a CA with the issuer's name was ruled out as the issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hint {
    pub authority: String,
    pub why: String,
}

impl VerifyError {
    /// Returns the rustls error that rejects a client. Compat: the client gets one of three alerts: unknown
    /// CA, expired or bad certificate.
    pub(super) fn refuse_client(self) -> Error {
        let unix = |secs: i64| UnixTime::since_unix_epoch(Duration::from_secs(secs.try_into().unwrap_or(0)));
        let error = match self {
            VerifyError::UnknownAuthority { hint } => {
                // `UnknownIssuer` cannot carry a text, so log the hint here.
                if let Some(Hint { authority, why }) = hint {
                    tracing::warn!(
                        authority,
                        why,
                        "a client's certificate names an authority that did not sign it"
                    );
                }
                CertificateError::UnknownIssuer
            }
            VerifyError::NotYetValid { now, begin } => {
                CertificateError::NotValidYetContext { time: unix(now), not_before: unix(begin) }
            }
            VerifyError::Expired { now, end } => {
                CertificateError::ExpiredContext { time: unix(now), not_after: unix(end) }
            }
            other => return refusal(other.handshake_text()),
        };
        error.into()
    }

    /// Returns the rustls error that rejects a server. The alert is always `bad certificate`.
    pub(super) fn refuse_server(self) -> Error {
        refusal(self.handshake_text())
    }

    /// Recovers an unknown-CA or validity error from the result of [`VerifyError::refuse_client`]. The hint
    /// is lost.
    pub(super) fn of(error: &CertificateError) -> Option<VerifyError> {
        let secs = |time: &UnixTime| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        match error {
            CertificateError::UnknownIssuer => Some(VerifyError::UnknownAuthority { hint: None }),
            CertificateError::NotValidYetContext { time, not_before } => {
                Some(VerifyError::NotYetValid { now: secs(time), begin: secs(not_before) })
            }
            CertificateError::ExpiredContext { time, not_after } => {
                Some(VerifyError::Expired { now: secs(time), end: secs(not_after) })
            }
            _ => None,
        }
    }

    pub(super) fn handshake_text(&self) -> String {
        format!("tls: failed to verify certificate: {self}")
    }
}

impl fmt::Display for VerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TIME: &str = "x509: certificate has expired or is not yet valid: current time";
        match self {
            VerifyError::Malformed => f.write_str("x509: malformed certificate"),
            VerifyError::ShortKey { bits } => {
                write!(f, "RSA key of {bits} bits is too short, at least {RSA_BITS_MIN} are needed")
            }
            VerifyError::UnhandledExtension => f.write_str("x509: unhandled critical extension"),
            VerifyError::NotYetValid { now, begin } => {
                write!(f, "{TIME} {} is before {}", Time(*now), Time(*begin))
            }
            VerifyError::Expired { now, end } => write!(f, "{TIME} {} is after {}", Time(*now), Time(*end)),
            VerifyError::Name(mismatch) => f.write_str(mismatch),
            VerifyError::UnknownAuthority { hint } => {
                f.write_str("x509: certificate signed by unknown authority")?;
                let Some(Hint { authority, why }) = hint else { return Ok(()) };
                let candidate = "while trying to verify candidate authority certificate";
                write!(f, " (possibly because of {why:?} {candidate} {authority:?})")
            }
            VerifyError::NoAuthority => {
                f.write_str("x509: certificate is not authorized to sign other certificates")
            }
            VerifyError::TooManyIntermediates => {
                f.write_str("x509: too many intermediates for path length constraint")
            }
            VerifyError::IncompatibleUsage => {
                f.write_str("x509: certificate specifies an incompatible key usage")
            }
            VerifyError::NameConstraint(why) => {
                let text = "x509: a root or intermediate certificate is not authorized to sign for this name";
                write!(f, "{text}: {why}")
            }
            VerifyError::Policies => {
                f.write_str("x509: no valid chains built: candidate chains with invalid policies")
            }
        }
    }
}

/// Displays Unix seconds in RFC 3339 format, in UTC.
pub(super) struct Time(pub i64);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ok(time) = ASN1Time::from_timestamp(self.0) else { return self.0.fmt(f) };
        let time = time.to_datetime();
        let (month, day) = (u8::from(time.month()), time.day());
        let (hour, minute, second) = time.to_hms();
        write!(f, "{:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z", time.year())
    }
}

/// Returns an error that carries `text` and makes rustls send the alert `bad certificate`.
///
/// Compat: scripts search the rejected member's log for that alert. `NotValidForNameContext` is the only
/// rustls error that causes it and can hold a text. [`refusal_text`] extracts the text.
pub(super) fn refusal(text: String) -> Error {
    let expected = ServerName::IpAddress(std::net::Ipv4Addr::UNSPECIFIED.into());
    CertificateError::NotValidForNameContext { expected, presented: vec![text] }.into()
}

/// Returns the text of an error made by [`refusal`], which is recognised by its expected name `0.0.0.0`.
pub(super) fn refusal_text(error: &Error) -> Option<&str> {
    let Error::InvalidCertificate(CertificateError::NotValidForNameContext { expected, presented }) = error
    else {
        return None;
    };
    let is_ours = *expected == ServerName::IpAddress(std::net::Ipv4Addr::UNSPECIFIED.into());
    presented.first().filter(|_| is_ours).map(String::as_str)
}
