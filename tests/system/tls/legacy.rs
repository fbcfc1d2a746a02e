//! Client certificates of X.509 version 1, and with `CA:TRUE`.

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, SigningKey,
};
use rustls::version;

use super::{Authority, is_admitted_to_bus, named, new_key, refusal_to_start};

const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Version1,
    CaTrue,
}

/// A key, and its certificates in PEM up to the root.
struct Identity {
    issuer: Issuer<'static, KeyPair>,
    chain: String,
}

/// The elements of a DER sequence, each with its header.
fn elements(sequence: &[u8]) -> Vec<&[u8]> {
    let lengths = |der: &[u8]| match usize::from(der[1]) {
        len @ ..0x80 => (2, len),
        form => (form - 0x7e, der[2..form - 0x7e].iter().fold(0, |len, &byte| len << 8 | usize::from(byte))),
    };
    let mut rest = &sequence[lengths(sequence).0..];
    std::iter::from_fn(|| {
        let (header, content) = (!rest.is_empty()).then(|| lengths(rest))?;
        rest.split_off(..header + content)
    })
    .collect()
}

pub(super) fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let header = match (content.len() as u16).to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, content].concat()
}

/// Without a `form`, issues an ordinary certificate.
fn issue(
    by: &Issuer<'_, KeyPair>,
    above: &str,
    name: &str,
    form: Option<Form>,
    edit: fn(&mut CertificateParams),
) -> Identity {
    let (mut params, key) = (CertificateParams::default(), new_key());
    params.distinguished_name = named(name);
    if form == Some(Form::CaTrue) {
        params.is_ca = CA;
    }
    edit(&mut params);
    let mut certificate = params.signed_by(&key, by).unwrap().der().to_vec();
    if form == Some(Form::Version1) {
        let parts = elements(&certificate);
        let signed = der(0x30, &elements(parts[0])[1..7].concat());
        let signature = der(3, &[&[0], &by.key().sign(&signed).unwrap()[..]].concat());
        certificate = der(0x30, &[&signed, parts[1], &signature].concat());
    }
    let chain = pem::encode(&pem::Pem::new("CERTIFICATE", certificate)) + above;
    Identity { issuer: Issuer::new(params, key), chain }
}

impl Identity {
    fn issue(&self, name: &str, form: Form, edit: fn(&mut CertificateParams)) -> Identity {
        issue(&self.issuer, &self.chain, name, Some(form), edit)
    }

    fn write(&self, authority: &Authority) {
        std::fs::write(authority.path("client.crt"), &self.chain).unwrap();
        std::fs::write(authority.path("client.key"), self.issuer.key().serialize_pem()).unwrap();
    }
}

#[test]
fn legacy_client_certificates_pass_every_check_of_the_others() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let options = ["--cluster-enabled", "yes", "--tls-cluster", "yes", "--tls-auth-clients-user", "CN"];
    let server = authority.start(&[&options[..], &["--user", "alice", "on", "+@all"]].concat());
    let user_of = |identity: &Identity| {
        identity.write(&authority);
        let [old, new] = [&version::TLS12, &version::TLS13].map(|version| {
            authority.client().with("client").speaking(version).connect(&server).try_ask("ACL WHOAMI").ok()
        });
        assert_eq!(old, new);
        new
    };
    let root = |name, form, edit| issue(&authority.issuer, "", name, form, edit);
    let intermediate = root("intermediate", Some(Form::CaTrue), |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let permitted_subtrees = vec![GeneralSubtree::DnsName("good.example".to_owned())];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let expire: fn(&mut CertificateParams) = |params| params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    for form in [Form::Version1, Form::CaTrue] {
        let valid = root("alice", Some(form), |_| {});
        assert_eq!(user_of(&valid).as_deref(), Some("alice"), "{form:?}");
        assert!(!is_admitted_to_bus(&server, &authority.client().with("client")), "{form:?}");
        assert_eq!(user_of(&intermediate.issue("a.good.example", form, |_| {})).as_deref(), Some("default"));
        let mut same_name = CertificateParams::default();
        same_name.distinguished_name = authority.name.clone();
        let forger = Issuer::new(same_name, new_key());
        let below = |issuer: Identity| issuer.issue("alice", form, |_| {});
        for (case, identity) in [
            ("forged", issue(&forger, "", "alice", Some(form), |_| {})),
            ("foreign", issue(&stranger.issuer, "", "alice", Some(form), |_| {})),
            ("expired", root("alice", Some(form), expire)),
            ("not yet valid", root("alice", Some(form), |params| params.not_before = rcgen::date_time_ymd(4000, 1, 1))),
            ("without its key", Identity { chain: valid.chain.clone(), ..root("mallory", None, |_| {}) }),
            ("outside the name constraints", intermediate.issue("a.evil.example", form, |_| {})),
            ("beyond the path length", below(intermediate.issue("further", Form::CaTrue, |_| {}))),
            ("from an expired issuer", below(root("old", Some(Form::CaTrue), expire))),
            ("from a leaf of version 1", below(root("leaf", Some(Form::Version1), |_| {}))),
            ("from an ordinary leaf", below(root("leaf", None, |_| {}))),
        ] {
            assert_eq!(user_of(&identity), None, "{form:?}: {case}");
        }
    }
    let for_servers =
        |params: &mut CertificateParams| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    assert_eq!(user_of(&root("alice", Some(Form::CaTrue), for_servers)), None);
    let for_issuing = |params: &mut CertificateParams| params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    assert_eq!(user_of(&root("alice", Some(Form::CaTrue), for_issuing)), None);
}

#[test]
fn an_unsupported_curve_is_named() {
    let log = refusal_of_curve("secp256k1");
    assert!(log.contains("the curve secp256k1 is not supported"), "{log}");
}

/// The log of a server whose own key is on this curve.
fn refusal_of_curve(curve: &str) -> String {
    let authority = Authority::new();
    let [certificate, key, ca] = ["curve.crt", "curve.key", "ca.crt"].map(|file| authority.path(file));
    let created = std::process::Command::new("openssl")
        .args(format!("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN=server").split(' '))
        .args(["-out", &certificate, "-keyout", &key])
        .output();
    assert!(created.expect("openssl runs; install it with: apt install openssl").status.success());
    refusal_to_start(&["--tls-cert-file", &certificate, "--tls-key-file", &key, "--tls-ca-cert-file", &ca])
}
