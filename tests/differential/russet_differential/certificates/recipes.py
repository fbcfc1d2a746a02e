"""Shell commands that make keys, certificates and CA files with the tools of Debian.

Each recipe starts with a root and a node certificate that are valid, and replaces some of their files. The servers use
node.crt, node.key and ca.crt. Their clients trust only root.crt.
"""

PASS_PHRASE = "secret"
PACKAGES = "openssl gnutls-bin default-jre-headless easy-rsa golang-cfssl mkcert libnss3-tools openssh-client"

PRELUDE = r"""
set -e
exec </dev/null
export HOME=$PWD
P256='ec -pkeyopt ec_paramgen_curve:P-256'
echo basicConstraints=CA:FALSE >leaf.ext
echo basicConstraints=CA:TRUE >ca.ext
root() { openssl req -x509 -nodes -subj /CN=root -keyout root.key -out root.crt -newkey "$@"; }
request() { name=$1; shift; openssl req -nodes -subj "/CN=$name" -keyout "$name.key" -out "$name.csr" -newkey "$@"; }
sign() { name=$1 ca=$2; shift 2; openssl x509 -req -in $name.csr -CA $ca.crt -CAkey $ca.key -out $name.crt "$@"; }
node() { request node "$@"; sign node root -extfile leaf.ext; }
certify() { openssl req -new -subj /CN=node -key node.key -passin pass:secret -out node.csr; resign; }
resign() { sign node root -extfile leaf.ext "$@"; }
below() { request $1 $P256; sign $1 $2 -extfile ca.ext; sign node $1 -extfile leaf.ext; }
edit() { file=$1; shift; "$@" <$file >edited; mv edited $file; }
unpack() { openssl pkcs12 -in node.p12 -passin pass:secret -nocerts -nodes -out node.key; }
java_key() { keytool -genkeypair -keystore node.p12 -storepass secret -dname CN=node "$@"; unpack; certify; }
gnutls() {
  printf 'cn=root\nca\ncert_signing_key\n' >root.template
  printf 'cn=node\ntls_www_server\ntls_www_client\nsigning_key\n' >node.template
  for name in root node; do certtool -p --outfile $name.key "$@"; done
  certtool -s --load-privkey root.key --template root.template --outfile root.crt
  certtool -c --load-privkey node.key --load-ca-certificate root.crt --load-ca-privkey root.key \
    --template node.template --outfile node.crt
}
easy_rsa() {
  for step in init-pki 'build-ca nopass' 'build-serverClient-full node nopass'; do
    /usr/share/easy-rsa/easyrsa --batch "$@" $step
  done
  cp pki/ca.crt root.crt
  cp pki/issued/node.crt pki/private/node.key .
}
cloudflare() {
  echo '{"CN":"root","key":'$1'}' | cfssl gencert -initca - | cfssljson -bare root
  echo '{"CN":"node","key":'$1'}' | cfssl gencert -ca root.pem -ca-key root-key.pem - | cfssljson -bare node
  mv root.pem root.crt; mv node.pem node.crt; mv node-key.pem node.key
}
local_ca() { CAROOT=. mkcert -client "$@" -cert-file node.crt -key-file node.key localhost; cp rootCA.pem root.crt; }
nss() {
  certutil -N -d . --empty-password
  printf 'y\n\ny\n' | certutil -S -d . -z node.key -x -n root -s CN=root -t C,, -2 "$@"
  certutil -S -d . -z node.key -c root -m 2 -n node -s CN=node -t ,, "$@"
  for name in root node; do certutil -L -d . -a -n $name >$name.crt; done
  pk12util -o node.p12 -d . -n node -W secret
  unpack
}
root $P256
node $P256
"""
EPILOGUE = "test -f ca.crt || cp root.crt ca.crt"

ENCRYPT = "edit node.key openssl pkcs8 -topk8 -passout pass:secret"
TRADITIONAL = "edit node.key openssl pkey -traditional -passout pass:secret"
CURVE = "ec -pkeyopt ec_paramgen_curve:"
PSS = "root rsa:2048; resign -sigopt rsa_padding_mode:pss"

# A name begins with the tool that the recipe needs besides OpenSSL.
RECIPES = {
    "openssl: P-256": "",
    "openssl: P-384": f"root {CURVE}P-384; node {CURVE}P-384",
    "openssl: P-521": f"root {CURVE}P-521; node {CURVE}P-521",
    "openssl: Ed25519": "root ed25519; node ed25519",
    "openssl: Ed448": "node ed448",
    "openssl: secp256k1 in the CA": f"root {CURVE}secp256k1; resign",
    "openssl: RSA-2048": "root rsa:2048; node rsa:2048",
    "openssl: RSA-2047": "node rsa:2047",
    "openssl: RSA-4608": "node rsa:4608",
    "openssl: RSA with exponent 3": "node rsa:2048 -pkeyopt rsa_keygen_pubexp:3",
    "openssl: RSA with three primes": "node rsa:2048 -pkeyopt rsa_keygen_primes:3",
    "openssl: RSA-PSS key": "node rsa-pss",
    "openssl: PSS signature": f"{PSS} -sigopt rsa_pss_saltlen:digest",
    "openssl: PSS signature with the longest salt": f"{PSS} -sigopt rsa_pss_saltlen:max",
    "openssl: ECDSA with SHA-224": "resign -sha224",
    "openssl: ECDSA with SHA-384": "resign -sha384",
    "openssl: ECDSA with SHA-512": "resign -sha512",
    "openssl: RSA with SHA-512": "root rsa:2048; resign -sha512",
    "openssl: root with SHA-1": "root rsa:2048 -sha1; resign",
    "openssl: leaf of version 1": "sign node root",
    "openssl: leaf with CA:TRUE": "sign node root -extfile ca.ext",
    "openssl: root of version 1": "request root $P256; openssl x509 -req -in root.csr -key root.key >root.crt; resign",
    "openssl: one self-signed certificate": "cp root.crt node.crt; cp root.key node.key",
    "openssl: full chain": "below one root; cat one.crt root.crt >>node.crt",
    "openssl: intermediate in the CA file": "below one root; cat root.crt one.crt >ca.crt",
    "openssl: two intermediates in the CA file": "below one root; below two one; cat one.crt root.crt two.crt >ca.crt",
    "openssl: renewed intermediate": "below one root; mv one.crt new.crt; sign one root -extfile ca.ext -days -1; "
    "cat one.crt new.crt root.crt >ca.crt",
    "openssl: cross-signed intermediate": "below two root; below one root; cat root.crt one.crt >ca.crt; "
    "sign one two -extfile ca.ext -days 90; cat one.crt >>ca.crt",
    "openssl: ecparam": "openssl ecparam -genkey -name prime256v1 -out node.key; certify",
    "openssl: EC key without its public part": "edit node.key openssl ec -no_public",
    "openssl: compressed point": "edit node.key openssl ec -conv_form compressed; certify",
    "openssl: explicit curve in the key": "edit node.key openssl ec -param_enc explicit",
    "openssl: PKCS #1": f"node rsa:2048; {TRADITIONAL}",
    "openssl: PKCS #1 with AES": f"node rsa:2048; {TRADITIONAL} -aes256",
    "openssl: SEC 1 with 3DES": f"{TRADITIONAL} -des3",
    "openssl: SEC 1 with Camellia": f"{TRADITIONAL} -camellia256",
    "openssl: PKCS #8 with AES": ENCRYPT,
    "openssl: PKCS #8 with scrypt": f"{ENCRYPT} -scrypt",
    "openssl: PKCS #8 with the encryption of PKCS #12": f"{ENCRYPT} -v1 PBE-SHA1-3DES",
    "openssl: PKCS #8 labelled as RSA": "node rsa:2048; edit node.key sed 's/PRIVATE/RSA PRIVATE/'",
    "openssl: PKCS #1 labelled as PKCS #8": f"node rsa:2048; {TRADITIONAL}; edit node.key sed 's/RSA PRIVATE/PRIVATE/'",
    "openssl: text around PEM": "edit node.crt openssl x509 -text; edit node.key openssl pkey -text",
    "openssl: key and certificate in one file": "cat node.key node.crt >both; cp both node.key; cp both node.crt",
    "openssl: CRLF": r"for file in node.key node.crt root.crt; do edit $file sed 's/$/\r/'; done",
    "openssl: spaces after lines": "for file in node.key node.crt root.crt; do edit $file sed 's/$/ /'; done",
    "openssl: X509 CERTIFICATE": "for file in node.crt root.crt; do edit $file sed 's/ CERT/ X509 CERT/'; done",
    "openssl: TRUSTED CERTIFICATE": "edit root.crt openssl x509 -trustout -setalias root",
    "openssl: trust settings": "edit root.crt openssl x509 -addtrust serverAuth -addtrust clientAuth",
    "openssl: from PKCS #12": "openssl pkcs12 -export -in node.crt -inkey node.key -passout pass:secret >node.p12; "
    "unpack; openssl pkcs12 -in node.p12 -passin pass:secret -nokeys >node.crt",
    "openssl: from PKCS #7": "openssl crl2pkcs7 -nocrl -certfile root.crt | openssl pkcs7 -print_certs >ca.crt",
    "openssl: the system's CAs too": "cat /etc/ssl/certs/ca-certificates.crt root.crt >ca.crt",
    "keytool: EC": "java_key -keyalg EC",
    "keytool: P-521": "java_key -keyalg EC -groupname secp521r1",
    "keytool: RSA": "java_key -keyalg RSA",
    "keytool: Ed25519": "java_key -keyalg Ed25519",
    "keytool: self-signed": "java_key -keyalg EC; keytool -exportcert -rfc -keystore node.p12 -storepass secret "
    ">node.crt; cp node.crt root.crt",
    "certtool: RSA": "gnutls",
    "certtool: provable RSA": "gnutls --provable --bits 2048",
    "certtool: ECDSA": "gnutls --key-type ecdsa",
    "certtool: Ed25519": "gnutls --key-type ed25519",
    "certtool: encrypted key": "certtool -p --key-type ecdsa --password secret --outfile node.key; certify",
    "easyrsa: RSA": "easy_rsa",
    "easyrsa: EC": "easy_rsa --use-algo=ec",
    "easyrsa: Ed25519": "easy_rsa --use-algo=ed --curve=ed25519",
    "cfssl: ECDSA": """cloudflare '{"algo":"ecdsa","size":256}'""",
    "cfssl: P-521": """cloudflare '{"algo":"ecdsa","size":521}'""",
    "cfssl: RSA": """cloudflare '{"algo":"rsa","size":3072}'""",
    "mkcert: RSA": "local_ca",
    "mkcert: ECDSA": "local_ca -ecdsa",
    "certutil: RSA": "nss",
    "certutil: EC": "nss -k ec -q nistp256",
    "ssh-keygen: PEM": "rm node.key; ssh-keygen -t ecdsa -m PEM -N secret -f node.key; certify",
}

# The recipes that docs/reference/security-details.md lists as unsupported, and the text that the start-up log must have
# for each.
UNSUPPORTED = {
    "openssl: Ed448": "the curve Ed448 is not supported",
    "openssl: secp256k1 in the CA": "the curve secp256k1 is not supported",
    "openssl: RSA-2047": "2048 to 8192 bits",
    "openssl: RSA with three primes": "RSA with two primes",
    "openssl: RSA-PSS key": "not the key type RSA-PSS",
    "openssl: PSS signature with the longest salt": "rsa_pss_saltlen:digest",
    "openssl: ECDSA with SHA-224": "its signature algorithm is not supported",
    "openssl: SEC 1 with Camellia": "unsupported key encryption",
    "openssl: PKCS #8 with the encryption of PKCS #12": "unsupported key encryption",
}
