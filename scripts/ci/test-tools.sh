# Sourced by `scripts/test` for its later tiers. Installs the tools of the tests from Debian, conda-forge, PyPI and
# npm, and exports their locations. Idempotent.
# shellcheck shell=bash

# shellcheck source=scripts/ci/as-root.sh
. scripts/ci/as-root.sh

need_packages=()
# The package redis-server would start a service on port 6379; the program is in this one too, under another name.
command -v redis-check-rdb >/dev/null || need_packages+=(redis-tools)
python3 -c 'import ensurepip' 2>/dev/null || need_packages+=(python3-venv)
command -v valgrind >/dev/null || need_packages+=(valgrind)
command -v javac >/dev/null || need_packages+=(default-jdk-headless)
command -v openssl >/dev/null || need_packages+=(openssl)
command -v curl >/dev/null || need_packages+=(curl)
command -v spin >/dev/null || need_packages+=(spin)
command -v rpmbuild >/dev/null || need_packages+=(rpm)
command -v ip >/dev/null || need_packages+=(iproute2)
command -v mkfs.ext4 >/dev/null || need_packages+=(e2fsprogs)
command -v mkfs.xfs >/dev/null || need_packages+=(xfsprogs)
command -v busybox >/dev/null || need_packages+=(busybox)
export RUSSET_TEST_CHROMIUM=${RUSSET_TEST_CHROMIUM:-$(command -v chromium || echo /usr/bin/chromium)}
[ -x "$RUSSET_TEST_CHROMIUM" ] || need_packages+=(chromium)
if [ ${#need_packages[@]} -gt 0 ]; then
  say "installing ${need_packages[*]}"
  as_root apt-get update -qq
  as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${need_packages[@]}"
fi

# The full-cluster benchmark uses the package index as its data. Container images often delete it.
if command -v apt-get >/dev/null && [ "$(apt-cache dumpavail | grep -c '^Package:')" -lt 10000 ]; then
  say "Debian's package index"
  as_root apt-get update -qq || echo "Cannot download the package index." >&2
fi

# Debian 12 has only Node.js 18.
nodejs=$PWD/target/test-nodejs
has_node_26() { node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' 2>/dev/null; }
if ! has_node_26 && command -v micromamba >/dev/null; then
  [ -x "$nodejs/bin/node" ] || micromamba create -q -y -p "$nodejs" -c conda-forge nodejs=26
  export PATH=$nodejs/bin:$PATH
fi
if ! has_node_26; then
  echo "These tests need Node.js 26 or later. Install it, or install micromamba, which can fetch it." >&2
  exit 1
fi

install_node_packages() {
  local manifest=$1 directory=$2
  if ! cmp -s "$manifest" "$directory/installed.json"; then
    rm -rf "$directory"
    mkdir -p "$directory"
    cp "$manifest" "$directory/package.json"
    npm install --prefix "$directory" --no-audit --no-fund --silent
    cp "$manifest" "$directory/installed.json"
  fi
}

say "clients for the tests (Python and Node.js)"
venv=target/test-venv
[ -x $venv/bin/python ] || python3 -m venv $venv
$venv/bin/python -c 'import redis, kubernetes_validate' 2>/dev/null ||
  $venv/bin/pip install -q 'redis>=5,<8' kubernetes-validate
node_dir=target/test-node
install_node_packages tests/interop/clients/package.json $node_dir

# The frameworks have their own environments, because they require other versions of the clients.
frameworks=target/test-frameworks
install_python_frameworks() {
  local requirements=$1 directory=$frameworks/$2 python=${3:-python3}
  if ! cmp -s "tests/interop/frameworks/$requirements" "$frameworks/$requirements"; then
    rm -rf "$directory"
    "$python" -m venv "$directory"
    "$directory/bin/pip" install -q -r "tests/interop/frameworks/$requirements"
    cp "tests/interop/frameworks/$requirements" $frameworks/
  fi
}
install_python_frameworks requirements.txt venv
# The search libraries are tested with redis-py 8, which defaults to RESP3; `limits` supports only older versions.
install_python_frameworks search-requirements.txt search-venv
# The cache backend is tested with the latest Django, which needs Python 3.12. Debian 12 has only 3.11.
django_python=python3
if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 12))'; then
  if ! command -v micromamba >/dev/null; then
    echo "These tests need Python 3.12 or later. Install it, or install micromamba, which can fetch it." >&2
    exit 1
  fi
  django_python=$PWD/target/test-python/bin/python
  [ -x "$django_python" ] || micromamba create -q -y -p "$PWD/target/test-python" -c conda-forge python=3.15
fi
install_python_frameworks django-requirements.txt django-venv "$django_python"
install_node_packages tests/interop/frameworks/package.json $frameworks/node

say "the console's test tools"
console=crates/admin/console
[ $console/node_modules/.package-lock.json -nt $console/package-lock.json ] ||
  npm ci --prefix $console --no-audit --no-fund --silent

say "Helm"
helm=$PWD/target/test-helm
if [ ! -x "$helm/bin/helm" ] && command -v micromamba >/dev/null; then
  micromamba create -q -y -p "$helm" -c conda-forge kubernetes-helm=4 || echo "Cannot install Helm." >&2
fi
RUSSET_TEST_HELM=$(PATH=$helm/bin:$PATH command -v helm || true)
export RUSSET_TEST_HELM

say "SeaweedFS and rclone"
s3=$PWD/target/test-s3
if [ ! -x "$s3/bin/weed" ] && command -v micromamba >/dev/null; then
  micromamba create -q -y -p "$s3" -c conda-forge seaweedfs=4.18 rclone=1.73 ||
    echo "Cannot install SeaweedFS and rclone." >&2
fi
[ ! -x "$s3/bin/weed" ] || export RUSSET_TEST_S3_TOOLS=$s3/bin

say "Prometheus"
prometheus=$PWD/target/test-prometheus
if ! PATH=$prometheus/usr/bin:$PATH command -v promtool >/dev/null; then
  # Installing the package would start a service, so it is only unpacked.
  mkdir -p "$prometheus"
  (cd "$prometheus" && as_root apt-get update -qq && apt-get download -qq prometheus && dpkg -x prometheus_*.deb .) ||
    echo "Cannot install Prometheus." >&2
fi
RUSSET_TEST_PROMETHEUS=$(PATH=$prometheus/usr/bin:$PATH command -v prometheus || true)
export RUSSET_TEST_PROMETHEUS

# Installing a database's packages would create and start a database, so they are only unpacked.
unpack_packages() {
  local directory=$1 download libraries package
  shift
  mapfile -t libraries < <(apt-cache depends "$@" | awk '$1 == "Depends:" && $2 ~ /^lib/ && $2 !~ /llvm|perl/ { print $2 }')
  download=$(mktemp -d)
  as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${libraries[@]}" &&
    (cd "$download" && apt-get download -qq "$@") &&
    for package in "$download"/*.deb; do as_root dpkg -x "$package" "$directory"; done ||
    echo "Cannot install $1." >&2
  rm -r "$download"
}

say "PostgreSQL"
# The tests run it as the user nobody, who may be unable to read the checkout.
postgres=/opt/russet-test-postgres
find_postgres() { find /usr/lib/postgresql $postgres -name initdb -printf '%h\n' 2>/dev/null | sort -V | tail -n 1; }
if [ -z "${RUSSET_TEST_POSTGRES:-$(find_postgres)}" ] && command -v apt-get >/dev/null; then
  server_package=$(apt-cache depends postgresql | awk '$1 == "Depends:" { print $2; exit }')
  unpack_packages $postgres "$server_package" "${server_package/-/-client-}"
fi
RUSSET_TEST_POSTGRES=${RUSSET_TEST_POSTGRES:-$(find_postgres || true)}
export RUSSET_TEST_POSTGRES

say "MariaDB"
mariadb=/opt/russet-test-mariadb
if [ -z "${RUSSET_TEST_MYSQL:-}" ]; then
  if [ ! -x "$mariadb/usr/sbin/mariadbd" ] && command -v apt-get >/dev/null; then
    unpack_packages "$mariadb" mariadb-server-core mariadb-client-core
  fi
  [ ! -x "$mariadb/usr/sbin/mariadbd" ] || export RUSSET_TEST_MYSQL=$mariadb/usr
fi

say "reference servers"
servers=$(scripts/reference-servers)
while IFS= read -r assignment; do
  [ -z "$assignment" ] || export "${assignment?}"
done <<<"$servers"

export RUSSET_TEST_PYTHON=$PWD/$venv/bin/python RUSSET_TEST_NODE_DIR=$PWD/$node_dir
export RUSSET_TEST_FRAMEWORKS_PYTHON=$PWD/$frameworks/venv/bin/python
export RUSSET_TEST_DJANGO_PYTHON=$PWD/$frameworks/django-venv/bin/python
export RUSSET_TEST_SEARCH_PYTHON=$PWD/$frameworks/search-venv/bin/python
export RUSSET_TEST_FRAMEWORKS_NODE_DIR=$PWD/$frameworks/node
