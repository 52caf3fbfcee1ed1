//! The TLS settings for connections to web servers: which certificates are trusted.

use hyper_rustls::ConfigBuilderExt;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    WantsVerifier,
};
use std::path::Path;
use std::sync::Arc;

/// The folder where systems keep one file for each certificate authority.
const AUTHORITIES: &str = "/etc/ssl/certs";

/// Returns the TLS settings for web servers. The certificate authorities that this system trusts are trusted;
/// `SSL_CERT_FILE` and `SSL_CERT_DIR` name others. If the system trusts none, those are used that Mozilla trusted when
/// this program was built.
///
/// This reads some hundred files.
#[must_use]
pub fn web_tls() -> ClientConfig {
    web_tls_trusting(trusted_by_system()).unwrap_or_else(|| builder().with_webpki_roots().with_no_client_auth())
}

/// As [`web_tls`], but only these certificates are trusted. `None` if none of them is a valid certificate.
#[must_use]
pub fn web_tls_trusting(trusted: Vec<CertificateDer<'static>>) -> Option<ClientConfig> {
    let verifier = Arc::new(Verifier::new(trusted)?);
    Some(builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

fn trusted_by_system() -> Vec<CertificateDer<'static>> {
    let mut found = rustls_native_certs::load_native_certs();
    let is_set = |name| std::env::var_os(name).is_some();
    if is_set("SSL_CERT_FILE") && !is_set("SSL_CERT_DIR") {
        // As Go's programs do: this variable replaces the system's certificate file, but not its folder.
        let folder = rustls_native_certs::load_certs_from_paths(None, Some(Path::new(AUTHORITIES)));
        found.certs.extend(folder.certs);
    }
    for error in &found.errors {
        tracing::debug!(%error, "cannot read CA certificates");
    }
    found.certs
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    builder.expect("the TLS provider supports the default protocol versions")
}

/// Checks certificates as browsers do, and also accepts a server's certificate that is itself in the list of trusted
/// ones.
#[derive(Debug)]
struct Verifier {
    by_authority: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let by_authority = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().ok()?;
        Some(Self { by_authority, trusted })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.by_authority.verify_server_cert(certificate, others, name, ocsp_response, now) {
            // The certificate that `openssl req -x509` makes for a server is also one of an authority, and is refused
            // for that reason (`Other`). Whoever has its key could sign a certificate for any server, so it is safe to
            // accept it for a server. Its dates were checked before this error.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
                if self.trusted.contains(certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            checked => checked,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_authority.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_authority.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_authority.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use std::time::Duration;

    /// A certificate for this host, like those that `openssl req -x509` makes.
    fn made_by_openssl(host: &str) -> CertificateDer<'static> {
        let mut wanted = CertificateParams::new([host.to_owned()]).expect("a name");
        wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        wanted.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate").der().clone()
    }

    fn verify(verifier: &Verifier, certificate: &CertificateDer<'_>, name: &str, years: u64) -> Result<(), Error> {
        let name = ServerName::try_from(name).expect("a name");
        let now = UnixTime::since_unix_epoch(Duration::from_secs(years * 365 * 86_400));
        verifier.verify_server_cert(certificate, &[], &name, &[], now).map(|_| ())
    }

    /// Such a certificate is also a CA certificate, which the default verifier refuses: `CaUsedAsEndEntity`.
    #[test]
    fn a_directly_trusted_certificate_is_accepted_for_its_name_and_validity_period() {
        let (own, stranger) = (made_by_openssl("peer.example"), made_by_openssl("peer.example"));
        let verifier = Verifier::new(vec![own.clone()]).expect("somebody is trusted");

        assert_eq!(verify(&verifier, &own, "peer.example", 50), Ok(()));
        verify(&verifier, &own, "other.example", 50).expect_err("it is for another host");
        verify(&verifier, &own, "peer.example", 1).expect_err("it is not valid yet");
        verify(&verifier, &own, "peer.example", 5_000).expect_err("it has expired");
        verify(&verifier, &stranger, "peer.example", 50).expect_err("nobody vouches for it");
    }
}
