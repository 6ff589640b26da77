package observe

import "regexp"

// Credentials matches what can carry a password into an error: a URL given as
// some other argument, or a server's reply to an AUTH that it does not know.
var Credentials = regexp.MustCompile(`(?i)(://)\S*(@)|(password=)\S+|(args beginning with: ).*`)

// Redact removes passwords from a diagnostic.
func Redact(s string) string { return Credentials.ReplaceAllString(s, "${1}${3}${4}xxxxx${2}") }
