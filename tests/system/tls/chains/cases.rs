//! The chains under test: each restriction at each position with each kind of CA file, and chains with several paths.

use super::certificates::{
    ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, COMMON_NAME, EMAIL_ADDRESS, EXTENDED_KEY_USAGE, Edit, KEY_USAGE,
    NAME_CONSTRAINTS, ORGANIZATION, TRUE, Template, attribute, sequence,
};
use crate::tls::legacy::der;

const POSITIONS: [&str; 4] = ["leaf", "issuer", "intermediate", "root"];

pub const DIGITAL_SIGNATURE: u8 = 0x80;
pub const SERVER_AUTH: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x03\x01";
const CLIENT_AUTH: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x03\x02";
const UNKNOWN: &[u8] = b"\x2a\x03\x04";

pub struct Chain {
    pub name: String,
    /// The certificates that the peer sends, in PEM, beginning with the leaf.
    pub sent: String,
    pub key: String,
    /// The content of the CA file.
    pub trusted: String,
    /// Whether the CA file lacks the root, so that OpenSSL needs `-partial_chain`.
    pub is_partial: bool,
}

struct Restriction {
    name: String,
    edits: Vec<Edit>,
    /// Gives the leaf the name to which a constraint applies.
    leaf_edit: Edit,
}

impl Chain {
    pub fn new(name: &str, leaf: &Template, sent: &[String], trusted: &[String]) -> Chain {
        let key = leaf.key.serialize_pem();
        Chain { name: name.to_owned(), sent: sent.concat(), key, trusted: trusted.concat(), is_partial: false }
    }
}

pub fn restricted() -> Vec<Chain> {
    let mut chains = Vec::new();
    for restriction in usage_restrictions().into_iter().chain(name_restrictions()) {
        for position in 0..POSITIONS.len() {
            for trusted in [3..4, 2..4, 1..4, 2..3] {
                chains.push(restriction.chain(position, trusted));
            }
        }
        chains.push(restriction.pinned("pinned leaf", &Template::leaf("admin")));
        chains.push(restriction.pinned("pinned CA", &Template::ca("admin")));
    }
    chains
}

impl Restriction {
    /// `position` and `trusted` are indexes into `POSITIONS`.
    fn chain(&self, position: usize, trusted: std::ops::Range<usize>) -> Chain {
        let mut templates = POSITIONS.map(Template::ca);
        templates[0] = Template::leaf("admin").with(&self.leaf_edit);
        templates[position] = self.apply(&templates[position]);
        let [leaf, issuer, intermediate, root] = &templates;
        let path = [
            leaf.signed_by(issuer),
            issuer.signed_by(intermediate),
            intermediate.signed_by(root),
            root.signed_by(root),
        ];
        let name =
            format!("{} in the {}, trusting {}", self.name, POSITIONS[position], POSITIONS[trusted.clone()].join("+"));
        let is_partial = trusted.end < path.len();
        Chain { is_partial, ..Chain::new(&name, leaf, &path[..trusted.start], &path[trusted]) }
    }

    fn pinned(&self, kind: &str, template: &Template) -> Chain {
        let leaf = self.apply(&template.with(&self.leaf_edit));
        let path = [leaf.signed_by(&leaf)];
        Chain::new(&format!("{} in a {kind}", self.name), &leaf, &path, &path)
    }

    fn apply(&self, template: &Template) -> Template {
        self.edits.iter().fold(template.clone(), |edited, edit| edited.with(edit))
    }
}

fn usage_restrictions() -> Vec<Restriction> {
    let netscape_type = |bits| Edit::OptionalExtension(b"\x60\x86\x48\x01\x86\xf8\x42\x01\x01", der(3, &[0, bits]));
    let policy = sequence(&[&der(6, UNKNOWN)]);
    let table = [
        ("nothing", vec![]),
        ("expired", vec![Edit::Expired]),
        ("not yet valid", vec![Edit::NotYetValid]),
        ("version 1", vec![Edit::Version1]),
        ("CA:FALSE", vec![Edit::Extension(BASIC_CONSTRAINTS, sequence(&[]))]),
        ("no basicConstraints", vec![Edit::Without(BASIC_CONSTRAINTS)]),
        ("implicit CA by keyUsage", vec![Edit::Without(BASIC_CONSTRAINTS), key_usage(0x84)]),
        ("implicit CA by nsCertType", vec![Edit::Without(BASIC_CONSTRAINTS), netscape_type(0x04)]),
        ("CA:TRUE pathlen:0", vec![path_length(0)]),
        ("CA:TRUE pathlen:1", vec![path_length(1)]),
        ("CA:TRUE pathlen:2", vec![path_length(2)]),
        ("negative pathlen", vec![path_length(0xff)]),
        ("digitalSignature", vec![key_usage(DIGITAL_SIGNATURE)]),
        ("keyEncipherment", vec![key_usage(0x20)]),
        ("keyAgreement", vec![key_usage(0x08)]),
        ("keyCertSign", vec![key_usage(0x04)]),
        ("malformed keyUsage", vec![Edit::Extension(KEY_USAGE, sequence(&[]))]),
        ("serverAuth", vec![extended_key_usage(SERVER_AUTH)]),
        ("clientAuth", vec![extended_key_usage(CLIENT_AUTH)]),
        ("anyExtendedKeyUsage", vec![extended_key_usage(b"\x55\x1d\x25\x00")]),
        ("nsSGC", vec![extended_key_usage(b"\x60\x86\x48\x01\x86\xf8\x42\x04\x01")]),
        ("nsCertType client", vec![netscape_type(0x80)]),
        ("nsCertType server", vec![netscape_type(0x40)]),
        ("unknown critical extension", vec![Edit::Extension(UNKNOWN, sequence(&[]))]),
        ("unknown optional extension", vec![Edit::OptionalExtension(UNKNOWN, sequence(&[]))]),
        ("certificatePolicies", vec![Edit::Extension(b"\x55\x1d\x20", sequence(&[&policy]))]),
        ("requireExplicitPolicy", vec![Edit::Extension(b"\x55\x1d\x24", sequence(&[&der(0x80, &[0])]))]),
        ("proxyCertInfo", vec![Edit::OptionalExtension(b"\x2b\x06\x01\x05\x05\x07\x01\x0e", sequence(&[&policy]))]),
        ("malformed nameConstraints", vec![Edit::Extension(NAME_CONSTRAINTS, sequence(&[TRUE]))]),
    ];
    table.map(|(name, edits)| Restriction { name: name.to_owned(), edits, leaf_edit: Edit::Nothing }).into()
}

/// Each subtree is tested as a permitted and as an excluded one.
fn name_restrictions() -> Vec<Restriction> {
    let email = |text: &str| der(0x81, text.as_bytes());
    let uri = |text: &str| der(0x86, text.as_bytes());
    let directory = |organization| der(0xa4, &sequence(&[&attribute(ORGANIZATION, organization)]));
    let subnet = der(0x87, &[10, 0, 0, 0, 255, 0, 0, 0]);
    let table = [
        ("DNS inside", dns("good.example"), alternative_name(&dns("a.GOOD.example"))),
        ("DNS outside", dns("good.example"), alternative_name(&dns("notgood.example"))),
        ("DNS parent", dns(".good.example"), alternative_name(&dns("good.example"))),
        ("DNS wildcard", dns("a.good.example"), alternative_name(&dns("*.good.example"))),
        ("CN inside", dns("good.example"), Edit::Attribute(COMMON_NAME, "a.good.example")),
        ("CN outside", dns("good.example"), Edit::Attribute(COMMON_NAME, "a.other.example")),
        ("CN of a person", dns("good.example"), Edit::Attribute(COMMON_NAME, "J. Doe")),
        ("IP inside", subnet.clone(), alternative_name(&der(0x87, &[10, 1, 2, 3]))),
        ("IP outside", subnet.clone(), alternative_name(&der(0x87, &[11, 1, 2, 3]))),
        ("IP of version 6", subnet, alternative_name(&der(0x87, &[10; 16]))),
        ("email inside", email("good.example"), alternative_name(&email("a@good.example"))),
        ("email outside", email("a@good.example"), alternative_name(&email("b@good.example"))),
        ("email in the subject", email("good.example"), Edit::Attribute(EMAIL_ADDRESS, "a@sub.good.example")),
        ("URI inside", uri(".good.example"), alternative_name(&uri("spiffe://a.good.example:1/admin"))),
        ("URI outside", uri("good.example"), alternative_name(&uri("spiffe://a.good.example/admin"))),
        ("URI without a host", uri("good.example"), alternative_name(&uri("urn:admin"))),
        ("directoryName inside", directory(" good  ORG"), Edit::Nothing),
        ("directoryName outside", directory("Other Org"), Edit::Nothing),
        ("alternative directoryName", directory("Good Org"), alternative_name(&directory("Other Org"))),
        ("registeredID", der(0x88, UNKNOWN), alternative_name(&der(0x88, UNKNOWN))),
    ];
    let mut restrictions = Vec::new();
    for (name, base, leaf_edit) in table {
        for (kind, edit) in [("permitted", permitted(&base)), ("excluded", excluded(&base))] {
            restrictions.push(Restriction {
                name: format!("{kind} {name}"),
                edits: vec![edit],
                leaf_edit: leaf_edit.clone(),
            });
        }
    }
    restrictions
}

/// The certificates that the peer sends after the leaf, and the trusted ones, given a root and the leaf's issuer.
type Layout = fn(&Template, &Template) -> [Vec<String>; 2];

pub fn unusual_paths() -> Vec<Chain> {
    let table: [(&str, Layout); 13] = [
        ("a renewed root", |root, ca| {
            [vec![], vec![root.with(&Edit::Expired).signed_by(root), root.signed_by(root), ca.signed_by(root)]]
        }),
        ("a renewed intermediate", |root, ca| {
            [vec![ca.with(&Edit::Expired).signed_by(root), ca.signed_by(root)], vec![root.signed_by(root)]]
        }),
        ("an expired root beside its successor with another key", |root, ca| {
            let successor = root.with_new_key();
            [
                vec![],
                vec![root.with(&Edit::Expired).signed_by(root), successor.signed_by(&successor), ca.signed_by(root)],
            ]
        }),
        ("an unrestricted copy of the root from the peer", |root, ca| {
            [vec![ca.signed_by(root), root.signed_by(root)], vec![root.with(&path_length(0)).signed_by(root)]]
        }),
        ("a copy of a trusted intermediate from the peer", |root, ca| {
            let intermediate = ca.signed_by(root);
            [vec![intermediate.clone()], vec![intermediate, root.with(&Edit::Expired).signed_by(root)]]
        }),
        ("a root that an expired root has cross-signed", |root, ca| {
            let old = Template::ca("old").with(&Edit::Expired);
            [vec![ca.signed_by(root), root.signed_by(&old)], vec![old.signed_by(&old), root.signed_by(root)]]
        }),
        ("only the second path is valid", |root, ca| {
            let other = Template::ca("other").with(&path_length(0));
            [vec![ca.signed_by(&other), ca.signed_by(root)], vec![other.signed_by(&other), root.signed_by(root)]]
        }),
        ("a self-issued intermediate below pathlen:0", |root, ca| {
            let old = ca.with_new_key().with(&path_length(0));
            [vec![ca.signed_by(&old), old.signed_by(root)], vec![root.signed_by(root)]]
        }),
        ("an intermediate outside the name constraints", |root, ca| {
            let outside = ca.with(&alternative_name(&dns("other.example")));
            [vec![outside.signed_by(root)], vec![root.with(&permitted(&dns("good.example"))).signed_by(root)]]
        }),
        ("a forged intermediate", |root, ca| [vec![ca.signed_by(&root.with_new_key())], vec![root.signed_by(root)]]),
        ("a forged leaf", |root, ca| [vec![ca.with_new_key().signed_by(root)], vec![root.signed_by(root)]]),
        ("a cycle of trusted CAs", |root, ca| [vec![], vec![ca.signed_by(root), root.signed_by(ca)]]),
        ("fifty untrusted CAs of one name", |root, ca| {
            [(0..50).map(|_| ca.signed_by(ca)).collect(), vec![root.signed_by(root)]]
        }),
    ];
    let mut chains = Vec::new();
    for (name, layout) in table {
        let ca = Template::ca("issuer");
        let leaf = Template::leaf("admin");
        let [mut sent, trusted] = layout(&Template::ca("root"), &ca);
        sent.insert(0, leaf.signed_by(&ca));
        chains.push(Chain::new(name, &leaf, &sent, &trusted));
    }
    chains
}

pub fn key_usage(bits: u8) -> Edit {
    Edit::Extension(KEY_USAGE, der(3, &[0, bits]))
}

pub fn extended_key_usage(purpose: &[u8]) -> Edit {
    Edit::OptionalExtension(EXTENDED_KEY_USAGE, sequence(&[&der(6, purpose)]))
}

fn path_length(limit: u8) -> Edit {
    Edit::Extension(BASIC_CONSTRAINTS, sequence(&[TRUE, &der(2, &[limit])]))
}

pub fn dns(name: &str) -> Vec<u8> {
    der(0x82, name.as_bytes())
}

pub fn alternative_name(name: &[u8]) -> Edit {
    Edit::OptionalExtension(ALTERNATIVE_NAMES, sequence(&[name]))
}

fn permitted(base: &[u8]) -> Edit {
    Edit::Extension(NAME_CONSTRAINTS, sequence(&[&der(0xa0, &sequence(&[base]))]))
}

pub fn excluded(base: &[u8]) -> Edit {
    Edit::Extension(NAME_CONSTRAINTS, sequence(&[&der(0xa1, &sequence(&[base]))]))
}
