#!/usr/bin/env bash
# Installs the servers that the tests run against: Redis 6.2, 7.2 and 8.8 from conda-forge, the others from Debian.
set -euo pipefail

usage() {
	cat <<'USAGE'
usage: servers.sh [fetch | versions]

  fetch       get what is missing of Redis 7.0 (installed by apt-get, which takes root), Redis 8.0, Valkey 9.1,
              PostgreSQL 15 and MariaDB 10.11 (unpacked into the cache, without touching the system),
              and Redis 6.2, 7.2 and 8.8 (into the cache, if micromamba is installed); the default
  versions    print them, as lines of a table

environment:
  LOCK_REDISTEST_DIR     the cache (default: ${XDG_CACHE_HOME:-$HOME/.cache}/lock-redistest)
  LOCK_REDISTEST_MIRROR  the Debian mirror to use (default: the one that this machine's apt uses)
USAGE
}

cache=${LOCK_REDISTEST_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/lock-redistest}

say() { printf 'servers.sh: %s\n' "$*" >&2; }
fail() { say "$*"; exit 1; }

main() {
	case ${1:-fetch} in
	-h | --help | help) usage ;;
	fetch) fetch ;;
	versions) versions ;;
	*) usage >&2; exit 2 ;;
	esac
}

fetch() {
	fetch_redis7
	fetch_from_conda redis6 6.2
	fetch_from_conda redis72 7.2.4
	fetch_from_conda redis88 8.8
	# These servers are in the packages of their tools. The program is server or tool, depending on the name it is called by.
	fetch_from_suite redis8 trixie redis-tools usr/bin redis-check-rdb=redis-server
	fetch_from_suite valkey9 sid valkey-tools usr/bin valkey-check-rdb=valkey-server
	# The databases are for examples/sqlfence and integration/guides.
	fetch_from_suite postgres15 bookworm postgresql-15 usr/lib/postgresql/15/bin postgres initdb
	fetch_from_suite mariadb10 bookworm mariadb-server-core usr/sbin mariadbd
}

versions() {
	local server name
	for server in redis-server "$cache"/*-server; do
		name=${server##*/}
		printf '| %s | %s |\n' "${name%-server}" "$("$server" --version | sed 's|.*/||' | grep -oE '[0-9]+(\.[0-9]+)+' | head -n 1)"
	done
}

fetch_redis7() {
	local missing=()
	command -v redis-server >/dev/null || missing+=(redis-server)
	command -v redis-sentinel >/dev/null || missing+=(redis-sentinel)
	dpkg -s python3-redis >/dev/null 2>&1 || missing+=(python3-redis)
	((${#missing[@]})) || return 0
	((EUID == 0)) || fail "missing: ${missing[*]}; run this as root to install"
	say "installing ${missing[*]}"
	apt-get update -qq >&2
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >&2
}

# fetch_from_conda NAME VERSION installs a Redis that no stable Debian release has into $cache/NAME, and links
# $cache/NAME-server to it. Without micromamba its tests are skipped, or fail in CI.
fetch_from_conda() {
	local name=$1 version=$2
	[[ -x $cache/$name-server ]] && return
	if ! command -v micromamba >/dev/null; then
		say "skipping Redis $version: install micromamba, or link a build to $cache/$name-server"
		return
	fi
	say "fetching $name from conda-forge into $cache"
	mkdir -p "$cache"
	rm -rf "${cache:?}/$name"
	micromamba create -q -y -p "$cache/$name" --override-channels -c conda-forge "redis-server=$version" >&2
	"$cache/$name/bin/redis-server" --version >&2
	ln -sfn "$cache/$name/bin/redis-server" "$cache/$name-server"
}

# fetch_from_suite NAME SUITE PACKAGE FOLDER PROGRAM... unpacks PACKAGE into $cache/NAME, makes each PROGRAM in FOLDER run
# there, and links $cache/NAME-server to the first. PROGRAM=ALIAS is a program that is to be called ALIAS.
fetch_from_suite() {
	local name=$1 suite=$2 package=$3 folder=$4 work program
	shift 4
	[[ -x $cache/$name-server ]] && return
	say "fetching $name from $suite into $cache"
	mkdir -p "$cache"
	work=$(mktemp -d "$cache/$name.XXXXXX")
	# shellcheck disable=SC2064 # expand $work now
	trap "rm -rf '$work'" EXIT
	download "$work" "$suite" "$package"
	for deb in "$work"/debs/*.deb; do dpkg -x "$deb" "$work/root"; done
	rm -rf "${cache:?}/$name"
	mv "$work/root" "$cache/$name"
	for program in "$@"; do wrap "$cache/$name" "$folder" "$program"; done
	program=$cache/$name/$folder/${1%=*}
	"$program" --version >&2
	ln -sfn "$program" "$cache/$name-server" # last, so that the link implies a complete install
	rm -rf "$work"
	trap - EXIT
}

# wrap ROOT FOLDER PROGRAM[=ALIAS] puts a script in the program's place, which runs it with the libraries below ROOT: no
# machine's own are trusted to be new enough. The place stays the same because initdb looks for postgres beside itself, and
# postgres for its files relative to its own path.
wrap() {
	local root=$1 program=$1/$2/${3%=*} alias=${3#*=} loader machine
	[[ $3 == *=* ]] || alias=$program
	loader=$(find "$root" -name 'ld-linux*.so.*' -path '*/lib/*-linux-gnu*' | head -n 1)
	[[ $loader && -x $program ]] || fail "unexpected package layout: no loader or no $program"
	machine=$(basename "${loader%/*}") # such as x86_64-linux-gnu
	mv "$program" "$program.real"
	printf '#!/bin/sh\nexec "%s" --argv0 "%s" --library-path "%s" "%s" "$@"\n' \
		"$loader" "$alias" "$root/lib/$machine:$root/usr/lib/$machine" "$program.real" >"$program"
	chmod +x "$program"
}

# download WORK SUITE PACKAGE gets a package and its libraries, with lists, cache and status of its own.
download() {
	local work=$1 suite=$2 package=$3 from trust own packages
	from=$(mirror)
	trust=$(trust)
	mkdir -p "$work"/{lists/partial,cache/archives/partial,debs}
	: >"$work/status"
	echo "deb [$trust] $from $suite main" >"$work/sources.list"
	own=(
		-o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=-
		-o "Dir::State::Lists=$work/lists" -o "Dir::State::status=$work/status" -o "Dir::Cache=$work/cache"
		-o Acquire::Languages=none -o APT::Update::Error-Mode=any
	)
	((EUID == 0)) && own+=(-o APT::Sandbox::User=root) # the sandbox's user may not enter the cache
	apt-get -qq "${own[@]}" update >&2
	mapfile -t packages < <(with_libraries "$package" "${own[@]}")
	(cd "$work/debs" && apt-get -qq "${own[@]}" download "${packages[@]}" >&2)
}

# with_libraries PACKAGE OPTION... lists a package, the libraries that it needs, and those that they need. apt gets the OPTIONs.
# The compiler that PostgreSQL has for expensive queries is left out, as it is larger than everything else: use jit=off.
with_libraries() {
	local all=$1 before=
	shift
	while [[ $all != "$before" ]]; do
		before=$all
		# shellcheck disable=SC2086 # one word is one package
		all=$({
			printf '%s\n' $all
			apt-cache "$@" depends $all | sed -n 's/^ [ |]\(Pre\)\?Depends: \(lib[^ ]*\)$/\2/p'
		} | grep -v '^libllvm' | sort -u)
	done
	echo "$all"
}

# mirror finds out which Debian mirror this machine uses.
mirror() {
	local found=${LOCK_REDISTEST_MIRROR:-}
	# shellcheck disable=SC2016 # apt expands it
	[[ $found ]] || found=$(apt-get indextargets --format '$(REPO_URI)' | grep -m 1 -E '/debian/?$' || true)
	[[ $found ]] || fail 'apt knows no Debian mirror here: name one in LOCK_REDISTEST_MIRROR'
	echo "$found"
}

# trust says by which keys packages are checked. Where the machine has none of Debian's they are not checked: a last
# resort, for servers that run in tests only.
trust() {
	local keyring=/usr/share/keyrings/debian-archive-keyring.gpg
	[[ -r $keyring ]] || keyring=/usr/share/keyrings/debian-archive-keyring.pgp
	if [[ -r $keyring ]]; then
		echo "signed-by=$keyring"
	else
		say 'no keyring of Debian here (package debian-archive-keyring): signatures are not checked'
		echo 'trusted=yes'
	fi
}

main "$@"
