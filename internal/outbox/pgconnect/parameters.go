package pgconnect

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/jackc/pgservicefile"
)

// parameters has the values that the user gave, by name. Unlike pgx's configuration, it tells a
// default from the same value given on purpose, such as target_session_attrs=any. An empty value
// counts as none.
type parameters map[string]string

// readParameters merges the connection string, the service and the variables, in libpq's order of
// precedence. It skips what is malformed, which pgx then rejects. It also returns the string with
// the defaults of libpq that pgx lacks.
func readParameters(connString string) (given parameters, completed string) {
	given = parameters{"host": os.Getenv("PGHOST")}
	for name, r := range rules {
		if value := os.Getenv(r.variable); value != "" {
			given[name] = value
		}
	}
	inString := scan(connString)

	if name := cmp.Or(inString["service"], os.Getenv("PGSERVICE")); name != "" {
		path, service := findService(name, inString["servicefile"])
		maps.Copy(given, service)
		if path != "" {
			connString = withDefault(connString, "servicefile", path)
		}
	}
	maps.Copy(given, inString)

	// pgx would choose a Unix socket, and so not use TLS.
	if given["host"] == "" && given["hostaddr"] != "" {
		connString = withDefault(connString, "host", given["hostaddr"])
	}
	return given, connString
}

// findService returns the first service file that defines a service, and the service's parameters.
// path replaces the user's file.
func findService(name, path string) (string, parameters) {
	paths := []string{cmp.Or(path, os.Getenv("PGSERVICEFILE"), inHome(".pg_service.conf"))}
	if dir := os.Getenv("PGSYSCONFDIR"); dir != "" && path == "" {
		paths = append(paths, filepath.Join(dir, "pg_service.conf"))
	}

	for _, path := range paths {
		file, err := pgservicefile.ReadServicefile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return path, nil // pgx fails on it too
		}
		if service, err := file.GetService(name); err == nil {
			return path, service.Settings
		}
	}
	return "", nil
}

// inHome returns the path of a file in the user's home directory, or "" if there is no home.
func inHome(name string) string {
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, name)
}

var (
	// urlForm captures the hosts with their ports, and the query.
	urlForm = regexp.MustCompile(`(?s)^postgres(?:ql)?://(?:[^@/]*@)?([^/?]*)[^?]*\??(.*)`)
	// keywordForm captures a name, and its value with or without quotes.
	keywordForm = regexp.MustCompile(`(?s)([^\s=]+)\s*=\s*(?:'((?:\\.|[^\\'])*)'|((?:\\.|[^\\\s])*))`)
	escaped     = regexp.MustCompile(`(?s)\\(.)`)
)

// scan returns the parameters in a connection string.
func scan(connString string) parameters {
	found := parameters{}
	parts := urlForm.FindStringSubmatch(connString)
	if parts == nil {
		for _, pair := range keywordForm.FindAllStringSubmatch(connString, -1) {
			found[pair[1]] = escaped.ReplaceAllString(pair[2]+pair[3], "$1")
		}
		return found
	}

	if hosts := parts[1]; hosts != "" && hosts[0] != ':' {
		found["host"] = hosts
	}
	for pair := range strings.SplitSeq(parts[2], "&") {
		pair, _ = url.PathUnescape(pair) // unlike in a form, + is no space
		if pair == "ssl=true" {
			pair = "sslmode=require"
		}
		name, value, _ := strings.Cut(pair, "=")
		found[strings.TrimSpace(name)] = strings.TrimSpace(value)
	}
	return found
}

// withDefault adds a parameter before the others, so that it cannot become the value of one.
func withDefault(connString, name, value string) string {
	if !urlForm.MatchString(connString) {
		return name + "='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "' " + connString
	}

	base, query, _ := strings.Cut(connString, "?")
	pair := name + "=" + strings.ReplaceAll(url.QueryEscape(value), "+", "%20")
	return strings.TrimSuffix(base+"?"+pair+"&"+query, "&")
}
