package connect

import (
	"net/url"
	"regexp"
	"strings"
	"unicode/utf8"
)

// The explanations in this file replace the errors of net/url and go-redis.
// Those quote parts of the URL, and any part of a malformed URL may belong to
// the password.

const (
	urlForms     = "HOST:PORT or redis://HOST:PORT/DB"
	sentinelForm = "'redis://HOST:PORT?master_name=NAME&addr=HOST:PORT&password=PASSWORD'"
	encodeHint   = "percent-encode special characters in a password " +
		"(/ as %2F, # as %23, ? as %3F, & as %26, % as %25, + as %2B, ; as %3B, a space as %20)"
	passwordHint = "use redis://USER:PASSWORD@HOST:PORT, or for Sentinels " + sentinelForm
	listHint     = "for Sentinels, use " + sentinelForm +
		"; for a cluster, --cluster and addr= likewise; for a Redlock, one --url per node"

	tlsOptionsHint = "the lock command takes no ssl or tls options in a URL; give it a URL without them, " +
		"which for TLS starts with rediss://, and pass --cacert, --cert, --key or --insecure as needed"
)

// Advice that lock doctor also gives.
const (
	OneURLHint          = "several Sentinels or cluster nodes go in one URL, with addr=HOST:PORT for each further one"
	ClusterDatabaseHint = "the lock command uses only database 0 on a cluster; " +
		"remove the database number, and use --prefix to separate environments"
)

var (
	urlListPattern  = regexp.MustCompile(`(?i)[,;\s]rediss?://|@[\w.-]+:\d+[,;\s].*@`)
	schemePattern   = regexp.MustCompile(`^(rediss?|unix)$`)
	passwordOption  = regexp.MustCompile(`(?s)([?&]password=).*`)
	tlsOption       = regexp.MustCompile(`(?i)(^|&)(ssl|tls)\w*(=|&|$)`) // as in Python's ssl_cert_reqs
	userinfoPattern = regexp.MustCompile(`(?s)^([\w+-]+://)?.*@`)
)

// urlFaults are the faults that show in a URL without its password.
var urlFaults = []fault{
	{regexp.MustCompile(`^$`), "it is empty; use " + urlForms},
	{variablePattern, "it has an unexpanded variable"},
	{regexp.MustCompile(`[\r\n]`), "it has more than one line"},
	{regexp.MustCompile(`\s[#;]`), "it is followed by a comment"},
	{regexp.MustCompile(`(?i)^[\w+-]*sentinel[\w+-]*://`), "for Sentinels, use " + sentinelForm},
	{regexp.MustCompile(`(?:[,;]\s*|\s+)(?:[\w.-]+|\[.*\]):\d|^[^?]*,[\w.-]+(?:[/?]|$)`),
		"it lists several servers; " + listHint},
	{regexp.MustCompile(`[` + invisible + `]`), "it has a space or an invisible character"},
	{regexp.MustCompile(`[` + quotes + `]`), "it has a stray quote"},
	{regexp.MustCompile(`^[^?]*&|\?.*;`), "begin the options with ?, and separate them with & alone"},
	{regexp.MustCompile(`^[\w.-]+$`), "it has no port; use " + urlForms},
	{regexp.MustCompile(`(?i)^(?:rediss?://[^/?]*|[\w.-]+:\d+)/\d*[^\d?#]`),
		"the database after the / must be a number"},
}

// explainText returns why text is not a URL.
func explainText(text string) string {
	text = trimURL(text)
	if first, _ := utf8.DecodeRuneInString(text); strings.ContainsRune(quotes, first) {
		return "it is in quotes; remove them"
	}
	if strings.HasPrefix(text, "=") || strings.HasPrefix(text, "REDIS_URL=") {
		return "it starts with a part of its assignment"
	}
	if urlListPattern.MatchString(text) {
		return "it lists several servers; " + listHint
	}
	public := userinfoPattern.ReplaceAllString(passwordOption.ReplaceAllString(text, "${1}x"), "$1")
	for _, f := range urlFaults {
		if f.pattern.MatchString(public) {
			return f.cause
		}
	}
	if scheme, _, ok := strings.Cut(strings.ToLower(public), "://"); ok && !schemePattern.MatchString(scheme) {
		return "it must start with redis://, rediss:// or unix://"
	}
	switch _, ok := parseURL(public); {
	case ok && variablePattern.MatchString(text):
		return "the user or password has an unexpanded variable, or else " + encodeHint
	case ok && public != text, !ok && strings.Contains(public, "password"):
		return encodeHint
	default:
		return "use " + urlForms
	}
}

// explainRejected returns why go-redis has rejected u, the parsed form of text.
func explainRejected(u url.URL, text string, cluster bool) string {
	query := u.RawQuery
	u.RawQuery = ""
	if _, err := newEndpoint(&u, cluster); err != nil {
		return explainText(text)
	}
	if tlsOption.MatchString(query) {
		return tlsOptionsHint
	}
	const cause = "an option after the ? is unknown, has an invalid value or is for another kind of server; "
	if strings.Contains(query, "password=") || strings.Contains(query, "@") {
		return cause + passwordHint + "; " + encodeHint
	}
	return cause + listHint
}
