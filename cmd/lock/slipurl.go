package main

import (
	"cmp"
	"net/url"
	"os"
	"slices"
	"strings"
)

// urlSlips checks for URLs that are valid, but may select another server or
// database than the user meant.
func (o *options) urlSlips() (slips []slip) {
	if value, set := os.LookupEnv("REDIS_URL"); len(o.urls) == 0 && value == "" {
		if set {
			return []slip{{"REDIS_URL is empty, which selects " + defaultAddress, true}}
		}
		return misspeltVariables("REDIS_URL",
			"LOCK_URL", "LOCK_REDIS_URL", "REDIS_ADDR", "REDIS_HOST", "REDIS_TLS_URL", "VALKEY_URL")
	}
	databases := map[string]bool{}
	for i, text := range o.urlTexts() {
		u, ok := parseURL(text)
		if !ok {
			return nil // endpoints reports it
		}
		if cause := doubtfulURL(u, text); cause != "" {
			slips = append(slips, suspect("%s %s", o.urlSource(i), cause))
		}
		named := databasesOf(u)
		databases[named[len(named)-1]] = true
	}
	if len(databases) > 1 {
		slips = append(slips, suspect("the Redlock's nodes have different database numbers"))
	}
	return slips
}

// doubtfulURL returns what is odd about a URL, without quoting any part of it.
func doubtfulURL(u *url.URL, text string) string {
	query := u.Query()
	switch {
	case u.Scheme != "unix" && u.Hostname() == "":
		return "has no host, which selects localhost"
	case strings.HasSuffix(u.Host, ":"):
		return "has an empty port, which selects 6379"
	case slices.Contains(query["db"], ""):
		return "has an empty db option"
	case len(slices.Compact(databasesOf(u))) > 1:
		return "has several database numbers, of which the last applies"
	case len(slices.Compact(query["master_name"])) > 1:
		return "has several master names, of which the last applies"
	case strings.ContainsAny(u.Fragment, "/?="):
		return "has settings after a #, which are ignored"
	case urlListPattern.MatchString(text), strings.Contains(strings.Join(query["addr"], ""), ","):
		return "seems to list several servers, but is read as one"
	}
	return ""
}

// databasesOf returns the database numbers in u, or "0". The last one applies.
func databasesOf(u *url.URL) (numbers []string) {
	all := u.Query()["db"]
	if path := strings.Trim(u.Path, "/"); path != "" && u.Scheme != "unix" {
		all = slices.Insert(all, 0, path)
	}
	for _, number := range all {
		numbers = append(numbers, cmp.Or(strings.TrimLeft(number, "0"), "0"))
	}
	if numbers == nil {
		return []string{"0"}
	}
	return numbers
}
