//! Private keys in PEM, encrypted or not. Encrypted keys can have the form PKCS #8 (RFC 5958, encrypted as in RFC 8018)
//! or OpenSSL's older form with a header that names the cipher.

use aes::{Aes128, Aes192, Aes256};
use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use des::TdesEde3;
use md5::{Digest, Md5};
use pem::Pem;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{
    PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer, SubjectPublicKeyInfoDer,
};
use rustls::sign::SigningKey;
use webpki::RawPublicKeyEntity;

/// The error for a wrong pass phrase, which shows as invalid padding or as an invalid key.
const WRONG_PASS: &str = "it cannot be decrypted with the pass phrase given";
/// The error for a key that the cryptographic library rejects.
pub(super) const UNSUPPORTED: &str = "failed to parse private key; supported are P-256, P-384, P-521, Ed25519, and RSA \
    with two primes and 2048 to 8192 bits, but not the key type RSA-PSS or the Ed25519 encoding of ring 0.16";
const REENCRYPT: &str = "convert the key with openssl pkey -aes256";

/// Returns the first private key in a file. The pass phrase is only used if the key is encrypted.
///
/// # Errors
/// What is wrong with the file.
pub(crate) fn parse(content: &[u8], pass: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let sections = pem::parse_many(content).map_err(|error| error.to_string())?;
    let is_key = |section: &&Pem| section.tag().ends_with("PRIVATE KEY");
    let section = sections.iter().find(is_key).ok_or("no private key in it")?;
    // Only OpenSSL's older form has this header. An encrypted PKCS #8 key names its cipher in its content.
    let cipher = section.headers().get("DEK-Info");
    let is_encrypted = cipher.is_some() || section.tag() == "ENCRYPTED PRIVATE KEY";
    if is_encrypted && pass.is_empty() {
        return Err("it is encrypted, and no pass phrase is given".to_owned());
    }
    let der = match cipher {
        Some(cipher) => decrypt(section.contents(), cipher, pass)?,
        None if is_encrypted => {
            let sealed = EncryptedPrivateKeyInfoRef::try_from(section.contents())
                .map_err(|error| format!("unsupported key encryption ({error}); {REENCRYPT}"))?;
            let opened = sealed.decrypt(pass).map_err(|error| format!("{WRONG_PASS}: {error}"))?;
            opened.as_bytes().to_vec()
        }
        None => section.contents().to_vec(),
    };
    match section.tag() {
        // Some programs write PKCS #8 under these labels, which OpenSSL accepts.
        "RSA PRIVATE KEY" | "EC PRIVATE KEY" if matches!(der[..].try_into(), Ok(PrivateKeyDer::Pkcs8(_))) => {
            Ok(PrivatePkcs8KeyDer::from(der).into())
        }
        "RSA PRIVATE KEY" => Ok(PrivatePkcs1KeyDer::from(der).into()),
        "EC PRIVATE KEY" => Ok(PrivateSec1KeyDer::from(der).into()),
        "PRIVATE KEY" | "ENCRYPTED PRIVATE KEY" => Ok(PrivatePkcs8KeyDer::from(der).into()),
        other => Err(format!("keys of this kind are not supported: {other}")),
    }
}

/// Whether `public_key` verifies a signature of `key`. Their encodings can differ, as with a compressed point.
pub(super) fn signs_for(
    key: &dyn SigningKey,
    public_key: &SubjectPublicKeyInfoDer<'_>,
    provider: &CryptoProvider,
) -> bool {
    const MESSAGE: &[u8] = b"test";
    let algorithms = provider.signature_verification_algorithms;
    let Ok(verifier) = RawPublicKeyEntity::try_from(public_key) else { return false };
    let Some(signer) = key.choose_scheme(&algorithms.supported_schemes()) else { return false };
    let Ok(signature) = signer.sign(MESSAGE) else { return false };
    algorithms.all.iter().any(|algorithm| verifier.verify_signature(*algorithm, MESSAGE, &signature).is_ok())
}

/// Decrypts a key with a `DEK-Info` header. The header names the cipher and gives the initialisation vector in
/// hexadecimal digits.
fn decrypt(content: &[u8], cipher: &str, pass: &[u8]) -> Result<Vec<u8>, String> {
    let unknown = || format!("unsupported key encryption: {cipher}; {REENCRYPT}");
    let (name, digits) = cipher.split_once(',').ok_or_else(unknown)?;
    let iv = hex::decode(digits.trim()).map_err(|_| unknown())?;
    let salt = iv.first_chunk::<8>().ok_or_else(unknown)?;
    let key = derive_key(pass, salt);
    let opened = match name.trim() {
        "AES-128-CBC" => decrypt_with::<Decryptor<Aes128>>(&key[..16], &iv, content),
        "AES-192-CBC" => decrypt_with::<Decryptor<Aes192>>(&key[..24], &iv, content),
        "AES-256-CBC" => decrypt_with::<Decryptor<Aes256>>(&key, &iv, content),
        "DES-EDE3-CBC" => decrypt_with::<Decryptor<TdesEde3>>(&key[..24], &iv, content),
        _ => return Err(unknown()),
    };
    opened.ok_or_else(|| WRONG_PASS.to_owned())
}

/// Decrypts with the cipher `C`, and removes the padding. None if a length or the padding is invalid.
fn decrypt_with<C: KeyIvInit + BlockModeDecrypt>(key: &[u8], iv: &[u8], content: &[u8]) -> Option<Vec<u8>> {
    C::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(content).ok()
}

/// Derives the key from a pass phrase. The first half is the digest of the phrase and the salt; the second half is the
/// digest of the first half, the phrase and the salt.
/// OpenSSL's older form prescribes this derivation, including MD5.
fn derive_key(pass: &[u8], salt: &[u8; 8]) -> [u8; 32] {
    let digest = |before: &[u8]| -> [u8; 16] {
        Md5::new().chain_update(before).chain_update(pass).chain_update(salt).finalize().into()
    };
    let first = digest(&[]);
    let second = digest(&first);
    let mut key = [0; 32];
    key[..16].copy_from_slice(&first);
    key[16..].copy_from_slice(&second);
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the test key `name`, which is in one of the formats that OpenSSL writes.
    fn file(name: &str) -> Vec<u8> {
        let path = format!("{}/../../tests/data/keys/{name}.pem", env!("CARGO_MANIFEST_DIR"));
        std::fs::read(path).expect("a file of the tests")
    }

    fn parsed(name: &str, pass: &str) -> Result<Vec<u8>, String> {
        parse(&file(name), pass.as_bytes()).map(|key| key.secret_der().to_vec())
    }

    #[test]
    fn encrypted_keys_decrypt_to_the_original() {
        let plain = parsed("plain", "").expect("a key");
        for name in ["aes", "scrypt", "des"] {
            assert_eq!(parsed(name, "open").as_ref(), Ok(&plain), "{name}");
        }
        let plain = parsed("old-plain", "not looked at").expect("a key");
        for name in ["old-aes128", "old-aes192", "old-aes256", "old-des3"] {
            assert_eq!(parsed(name, "open").as_ref(), Ok(&plain), "{name}");
        }
    }

    #[test]
    fn an_unreadable_key_is_reported_with_the_cause() {
        for name in ["aes", "scrypt", "des", "old-aes256", "old-des3"] {
            let none = parsed(name, "").expect_err("no pass phrase");
            assert_eq!(none, "it is encrypted, and no pass phrase is given");
            let wrong = parsed(name, "closed");
            // One wrong pass phrase in 256 gives valid padding; the result is then not a valid key.
            assert!(wrong.is_err_and(|why| why.starts_with(WRONG_PASS)), "{name}");
        }
        assert!(parsed("unsupported", "open").is_err());
        assert_eq!(parse(b"nothing", b"").err().as_deref(), Some("no private key in it"));
        let of_another_kind = b"-----BEGIN DSA PRIVATE KEY-----\nAAAA\n-----END DSA PRIVATE KEY-----\n";
        assert!(parse(of_another_kind, b"").is_err_and(|why| why.ends_with("DSA PRIVATE KEY")));
        for cipher in [
            "AES-256-CBC",
            "AES-256-CBC,00",
            "AES-256-CBC,0",
            "AES-256-CBC,zz",
            "AES-256-GCM,0123456789ABCDEF0123456789ABCDEF",
            "DES-EDE3-CBC,0123456789ABCDEF01",
        ] {
            let text = format!(
                "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: {cipher}\n\nAAAA\n-----END EC PRIVATE KEY-----\n"
            );
            assert!(parse(text.as_bytes(), b"open").is_err(), "{cipher}");
        }
    }

    #[test]
    fn a_truncated_or_corrupt_key_file_never_panics() {
        for name in ["aes", "old-aes256"] {
            let whole = file(name);
            for at in 0..whole.len() {
                let mut changed = whole.clone();
                changed[at] ^= 1;
                // The pass phrase is empty so that parsing fails before the key derivation, which is slow.
                let _ = (parse(&whole[..at], b""), parse(&changed, b""));
            }
        }
    }
}
