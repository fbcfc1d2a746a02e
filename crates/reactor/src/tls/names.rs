//! The names in a certificate: distinguished names, and the general names of extensions.
//!
//! The types of `x509-cert` are not used, because they reject names that OpenSSL accepts, such as non-ASCII host names.

use der::asn1::AnyRef;
use der::oid::ObjectIdentifier;
use der::{Decode, Reader, SliceReader, Tag, Tagged};

/// The type of an `otherName` that holds an internationalized email address (RFC 8398).
const UTF8_MAILBOX: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.8.9");

/// A distinguished name. Comparisons ignore string types, ASCII case and repeated spaces.
#[derive(Clone, Debug)]
pub(super) struct DirectoryName {
    encoded: Vec<u8>,
    /// The relative distinguished names, each a sorted set. None if they cannot be decoded.
    components: Option<Vec<Vec<Attribute>>>,
}

#[derive(Clone, Debug)]
struct Attribute {
    id: Vec<u8>,
    /// None if the value is not a string.
    text: Option<String>,
    /// The form in which the value is compared.
    normalized: Vec<u8>,
}

/// An alternative name, or the base of a name constraint (RFC 5280, section 4.2.1.6).
#[derive(Clone, Debug)]
pub(super) enum GeneralName {
    Dns(String),
    Email(String),
    Uri(String),
    /// An address. In a constraint, a mask follows it.
    Ip(Vec<u8>),
    Directory(DirectoryName),
    /// A form that has no rule for comparison. Only an `otherName` has a `type_id`.
    Other {
        tag_number: u32,
        type_id: Vec<u8>,
    },
}

impl DirectoryName {
    pub(super) fn parse(name: AnyRef<'_>) -> DirectoryName {
        let components = elements(name).and_then(|sets| sets.into_iter().map(parse_component).collect());
        DirectoryName { encoded: name.value().to_vec(), components }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.encoded.is_empty()
    }

    /// Whether this name begins with the components of `base`. None if either cannot be decoded.
    pub(super) fn starts_with(&self, base: &DirectoryName) -> Option<bool> {
        Some(self.components.as_ref()?.starts_with(base.components.as_ref()?))
    }

    /// The values of all attributes of one type. None if they cannot be decoded.
    pub(super) fn values(&self, id: ObjectIdentifier) -> Option<Vec<&str>> {
        let attributes = self.components.as_ref()?.iter().flatten();
        attributes.filter(|attribute| attribute.id == id.as_bytes()).map(|found| found.text.as_deref()).collect()
    }
}

impl PartialEq for DirectoryName {
    fn eq(&self, other: &DirectoryName) -> bool {
        match (&self.components, &other.components) {
            (Some(left), Some(right)) => left == right,
            _ => self.encoded == other.encoded,
        }
    }
}

impl PartialEq for Attribute {
    fn eq(&self, other: &Attribute) -> bool {
        self.id == other.id && self.normalized == other.normalized && self.text.is_some() == other.text.is_some()
    }
}

impl GeneralName {
    pub(super) fn parse(name: AnyRef<'_>) -> Option<GeneralName> {
        let Tag::ContextSpecific { number, constructed } = name.tag() else { return None };
        let text = || String::from_utf8_lossy(name.value()).into_owned();
        // The tag number selects the form of the name (RFC 5280, section 4.2.1.6).
        match number.value() {
            0 => parse_other_name(name),
            // DER does not allow a string in several pieces.
            1 | 2 | 6 | 7 if constructed => None,
            1 => Some(GeneralName::Email(text())),
            2 => Some(GeneralName::Dns(text())),
            4 => Some(GeneralName::Directory(DirectoryName::parse(AnyRef::from_der(name.value()).ok()?))),
            6 => Some(GeneralName::Uri(text())),
            7 => Some(GeneralName::Ip(name.value().to_vec())),
            tag_number => Some(GeneralName::Other { tag_number, type_id: Vec::new() }),
        }
    }

    /// Whether both are the same kind of name, such as two DNS names, whatever their values.
    pub(super) fn has_form_of(&self, other: &GeneralName) -> bool {
        if let GeneralName::Other { tag_number, type_id } = self
            && let GeneralName::Other { tag_number: other_tag_number, type_id: other_type_id } = other
        {
            return tag_number == other_tag_number && type_id == other_type_id;
        }
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    /// The name of the form in RFC 5280, for the log.
    pub(super) fn form(&self) -> &'static str {
        match self {
            GeneralName::Dns(_) => "dNSName",
            GeneralName::Email(_) => "rfc822Name",
            GeneralName::Uri(_) => "URI",
            GeneralName::Ip(_) => "iPAddress",
            GeneralName::Directory(_) => "directoryName",
            GeneralName::Other { .. } => "unsupported form",
        }
    }
}

/// The elements of a DER sequence or set.
pub(super) fn elements(parent: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(parent.value()).ok()?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(AnyRef::decode(&mut reader).ok()?);
    }
    Some(elements)
}

/// Parses an `otherName`. An internationalized mailbox counts as an email address. Of any other, only the type is kept.
fn parse_other_name(name: AnyRef<'_>) -> Option<GeneralName> {
    let [type_id, value] = elements(name)?[..] else { return None };
    if type_id.value() == UTF8_MAILBOX.as_bytes() {
        let mailbox = AnyRef::from_der(value.value()).ok()?;
        return parse_text(mailbox).map(GeneralName::Email);
    }
    Some(GeneralName::Other { tag_number: 0, type_id: type_id.value().to_vec() })
}

/// Parses a relative distinguished name. Its attributes are sorted, so that their order does not affect comparisons.
fn parse_component(set: AnyRef<'_>) -> Option<Vec<Attribute>> {
    let mut attributes = Vec::new();
    for attribute in elements(set)? {
        let [id, value] = elements(attribute)?[..] else { return None };
        let text = parse_text(value);
        let normalized = match &text {
            Some(text) => normalize(text),
            // The value has a string type, but its encoding is invalid.
            None if matches!(value.tag(), Tag::Utf8String | Tag::BmpString) => return None,
            None => value.value().to_vec(),
        };
        attributes.push(Attribute { id: id.value().to_vec(), text, normalized });
    }
    // An empty component would shift the others, and so move a name out of an excluded subtree.
    if attributes.is_empty() {
        return None;
    }
    attributes.sort_by(|left, right| left.id.cmp(&right.id).then_with(|| left.normalized.cmp(&right.normalized)));
    Some(attributes)
}

/// Decodes an ASN.1 string. The single-byte types are read as Latin-1, and `BmpString` as big-endian UCS-2.
fn parse_text(value: AnyRef<'_>) -> Option<String> {
    let bytes = value.value();
    match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::PrintableString | Tag::TeletexString | Tag::Ia5String | Tag::VisibleString | Tag::NumericString => {
            Some(bytes.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (pairs, []) = bytes.as_chunks::<2>() else { return None };
            pairs.iter().map(|pair| char::from_u32(u16::from_be_bytes(*pair).into())).collect()
        }
        _ => None,
    }
}

/// The text as it is compared: in ASCII lower case, trimmed, and with each run of ASCII whitespace as one space.
fn normalize(text: &str) -> Vec<u8> {
    let is_space = |character: char| character.is_ascii() && character.is_whitespace();
    let words: Vec<&str> = text.split(is_space).filter(|word| !word.is_empty()).collect();
    words.join(" ").to_ascii_lowercase().into_bytes()
}
