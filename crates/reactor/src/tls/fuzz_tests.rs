//! Seeded fuzzing of the certificate decoder and the path search. `RUSSET_FUZZ_SEEDS` sets the number of seeds.

use std::sync::Arc;

use der::asn1::AnyRef;
use der::{Decode, Encode, Tag, Tagged};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SanType, SigningKey,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::certificate;
use super::trust::{Source, Trusted};
use super::verifier::{Peer, Verifier};
use crate::base::Rng;

/// A subject or an issuer. Different keys can have the same name.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Party {
    name: u64,
    key: usize,
}

#[derive(Debug)]
struct Generated {
    subject: Party,
    issuer: Party,
    is_ca: bool,
    is_expired: bool,
}

const ROOT: Party = Party { name: 0, key: 0 };
const LEAF: Party = Party { name: 9, key: 2 };

#[test]
fn a_leaf_in_a_random_graph_is_admitted_exactly_if_a_valid_path_exists() {
    let keys = keys();
    let root = issue(&keys, &Generated { subject: ROOT, issuer: ROOT, is_ca: true, is_expired: false });
    let verifier = verifier(&[root]);
    let mut admitted = 0;
    for seed in 0..seed_count() {
        let rng = &mut Rng::new(seed);
        let party = |rng: &mut Rng| Party { name: rng.below(3), key: rng.below(2) as usize };
        let random = |rng: &mut Rng| Generated {
            subject: party(rng),
            issuer: party(rng),
            is_ca: rng.below(6) > 0,
            is_expired: rng.below(6) == 0,
        };
        let sent: Vec<Generated> = (0..rng.below(12)).map(|_| random(rng)).collect();
        let leaf = Generated { subject: LEAF, ..random(rng) };
        // The model: the parties that may sign, as a fixed point.
        let mut signers = vec![ROOT];
        for one in sent.iter().cycle().take(sent.len().pow(2)) {
            if one.is_ca && !one.is_expired && signers.contains(&one.issuer) {
                signers.push(one.subject);
            }
        }
        let is_valid = !leaf.is_expired && signers.contains(&leaf.issuer);
        let encoded: Vec<_> = sent.iter().map(|one| issue(&keys, one)).collect();
        let is_admitted = verifier.verify(&issue(&keys, &leaf), &encoded, &[], UnixTime::now()).is_ok();
        // A larger graph may exceed the limits of the search, which then refuses.
        let may_refuse = sent.len() > 3 && !is_admitted;
        assert!(is_admitted == is_valid || may_refuse, "seed {seed}: {leaf:?} with {sent:?}");
        admitted += usize::from(is_admitted);
    }
    assert!(admitted > 0);
}

#[test]
fn a_mutated_chain_causes_no_panic_and_needs_a_new_signature() {
    let keys = keys();
    let middle = Party { name: 1, key: 1 };
    let links = [(LEAF, middle), (middle, ROOT), (ROOT, ROOT)];
    let original = links.map(|(subject, issuer)| {
        issue(&keys, &Generated { subject, issuer, is_ca: subject != LEAF, is_expired: false })
    });
    let is_admitted = |chain: &[CertificateDer<'static>; 3]| {
        let _ = (certificate::common_name(&chain[0]), certificate::uris(&chain[0]), certificate::not_after(&chain[0]));
        let names = [ServerName::try_from("node.example").unwrap()];
        let result = verifier(&chain[2..]).verify(&chain[0], &chain[1..2], &names, UnixTime::now());
        result.inspect_err(|refusal| assert!(!refusal.to_string().contains(char::is_control))).is_ok()
    };
    assert!(is_admitted(&original));
    let mut admitted = 0;
    for seed in 0..seed_count() {
        let rng = &mut Rng::new(seed);
        let index = rng.below(3) as usize;
        let parts = children(AnyRef::from_der(&original[index]).unwrap().value()).unwrap();
        let signed = (0..=rng.below(3)).fold(parts[0].clone(), |signed, _| mutate(rng, &signed));
        let mut chain = original.clone();
        chain[index] = encode(Tag::Sequence, &[&signed[..], &parts[1], &parts[2]].concat()).into();
        // The signature of the root does not matter.
        assert!(!is_admitted(&chain) || index == 2 || signed == parts[0], "seed {seed}");
        // With a valid signature, the mutation also reaches the restrictions.
        let signature = keys[links[index].1.key].sign(&signed).unwrap();
        let signature = encode(Tag::BitString, &[&[0], &signature[..]].concat());
        chain[index] = encode(Tag::Sequence, &[&signed[..], &parts[1], &signature].concat()).into();
        admitted += usize::from(is_admitted(&chain));
    }
    assert!(admitted > 0);
}

fn seed_count() -> u64 {
    std::env::var("RUSSET_FUZZ_SEEDS").map_or(2000, |count| count.parse().expect("a number"))
}

/// Fixed Ed25519 keys, whose signatures are deterministic.
fn keys() -> [KeyPair; 3] {
    const PKCS8_HEADER: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    [1, 2, 3].map(|seed| KeyPair::try_from([PKCS8_HEADER, &[seed; 32]].concat()).unwrap())
}

fn verifier(roots: &[CertificateDer<'_>]) -> Verifier {
    let mut trusted = Trusted::default();
    for root in roots {
        let _ = trusted.add(Source::File("roots"), root);
    }
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
    Verifier {
        trusted: Arc::new(trusted),
        algorithms,
        peer: Peer::Client,
        expected_names: Vec::new(),
        admits_legacy_leaf: true,
    }
}

/// A certificate with every kind of name and restriction, all of which its chain satisfies.
fn issue(keys: &[KeyPair], generated: &Generated) -> CertificateDer<'static> {
    let mut organization = DistinguishedName::new();
    organization.push(DnType::OrganizationName, "Example");
    let named = |party: Party| {
        let mut params = CertificateParams::new(["node.example".to_owned(), "192.0.2.1".to_owned()]).unwrap();
        params.distinguished_name = organization.clone();
        params.distinguished_name.push(DnType::CommonName, party.name.to_string());
        params
    };
    let mut params = named(generated.subject);
    params.subject_alt_names.push(SanType::Rfc822Name("node@example".try_into().unwrap()));
    params.subject_alt_names.push(SanType::URI("spiffe://example/node".try_into().unwrap()));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    if generated.is_ca {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(20));
        let permitted_subtrees =
            vec![GeneralSubtree::DnsName("example".to_owned()), GeneralSubtree::Rfc822Name("example".to_owned())];
        let excluded_subtrees = vec![GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap())];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
    }
    if generated.is_expired {
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    }
    let issuer = Issuer::new(named(generated.issuer), &keys[generated.issuer.key]);
    params.signed_by(&keys[generated.subject.key], &issuer).unwrap().der().clone()
}

/// Changes one nested element of DER, and keeps the lengths around it valid.
fn mutate(rng: &mut Rng, element: &[u8]) -> Vec<u8> {
    let Ok(parsed) = AnyRef::from_der(element) else { return element.to_vec() };
    let mut content = parsed.value().to_vec();
    let offset = rng.below(content.len().max(1) as u64) as usize;
    if let Some(mut children) = children(&content).filter(|children| !children.is_empty())
        && rng.below(12) > 0
    {
        let mut end = 0;
        for child in &mut children {
            end += child.len();
            if offset < end {
                *child = mutate(rng, child);
                break;
            }
        }
        return encode(parsed.tag(), &children.concat());
    }
    let byte = rng.below(256) as u8;
    match rng.below(6) {
        0 => return Vec::new(),
        1 => return element.repeat(2),
        2 => return [&[element[0] ^ (byte & 0x1f)], &element[1..]].concat(),
        3 => content.truncate(offset),
        4 if !content.is_empty() => content[offset] = byte,
        _ => content.insert(offset, byte),
    }
    encode(parsed.tag(), &content)
}

/// The elements of which `content` consists, if it is DER.
fn children(content: &[u8]) -> Option<Vec<Vec<u8>>> {
    let sequence = encode(Tag::Sequence, content);
    Vec::<AnyRef<'_>>::from_der(&sequence).ok()?.iter().map(|child| child.to_der().ok()).collect()
}

fn encode(tag: Tag, content: &[u8]) -> Vec<u8> {
    AnyRef::new(tag, content).unwrap().to_der().unwrap()
}
