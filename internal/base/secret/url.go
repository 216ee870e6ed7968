package secret

import (
	"regexp"
	"strings"
)

var (
	// urlWithoutScheme matches what is a URL's password or query even if the scheme is missing.
	urlWithoutScheme = regexp.MustCompile(`:\S+@[\w\[]|\?[\w.-]+=`)
	// principalOrRule matches the principals and the mapping rules that resemble such a URL.
	principalOrRule = regexp.MustCompile(`(^|=)(User:|RULE:)`)
	// filePath matches the start of a path that cannot be read as a host.
	filePath = regexp.MustCompile(`^(/[^/]|\.\.?/|~)`)
)

// HideInURL is HideInLocation for text that need not be a location, such as any argument or
// setting. Text that does not look like a URL is returned unchanged.
func HideInURL(text string) string {
	if strings.Contains(text, "://") || urlWithoutScheme.MatchString(text) && !principalOrRule.MatchString(text) {
		return HideInLocation(text)
	}
	return text
}

// HideInLocation replaces the query of a URL, address or path with Hidden, and likewise a user name,
// which may be a token. If the location may have a password, it replaces all but the scheme. The
// location may be malformed, or lack its scheme.
func HideInLocation(location string) string {
	scheme, rest := "", location
	if before, after, found := strings.Cut(location, "://"); found && !strings.ContainsAny(before, "?@") {
		scheme, rest = before+"://", after
	}

	isPath := scheme == "" && filePath.MatchString(rest)
	if user, host, hasUser := strings.Cut(rest, "@"); hasUser && (!isPath || strings.Contains(user, ":")) {
		if strings.ContainsAny(user, ":/?#") || strings.Contains(host, "@") {
			return scheme + Hidden // a password may contain any of these
		}
		rest = Hidden + "@" + host
	}

	if before, _, hasQuery := strings.Cut(rest, "?"); hasQuery {
		rest = before + "?" + Hidden
	}
	return scheme + rest
}
