package store

import (
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
)

// DefaultTable is the name of the outbox table unless the user chooses another.
const DefaultTable = "oncemq_outbox"

const (
	// versionComment is the comment of an outbox table that this release can use.
	versionComment = versionPrefix + "1"
	versionPrefix  = "OnceMQ outbox, schema version "

	// PostgreSQL truncates longer identifiers without an error.
	identifierBytesMax = 63
	nameBytesMax       = identifierBytesMax - len("_pending")
)

//go:embed schema.sql
var schemaSQL string

// Table names an outbox table, and with it the table of its topics and its indexes.
type Table struct {
	schema string // empty for the search path
	name   string
}

// ParseTable parses [SCHEMA.]NAME. Both parts are taken literally, as if they were quoted in SQL.
func ParseTable(text string) (Table, error) {
	t := Table{name: text}
	schema, name, qualified := strings.Cut(text, ".")
	if qualified {
		t = Table{schema: schema, name: name}
	}

	switch {
	case t.name == "", qualified && t.schema == "", strings.Contains(t.name, "."):
		return t, fmt.Errorf("invalid value %q: must be NAME or SCHEMA.NAME", text)
	case !utf8.ValidString(text), strings.ContainsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) }):
		return t, errors.New("the name has a character that is not printable")
	case len(t.name) > nameBytesMax, len(t.schema) > identifierBytesMax:
		return t, fmt.Errorf("the name is too long: NAME may have %d bytes, and SCHEMA %d", nameBytesMax, identifierBytesMax)
	}
	return t, nil
}

// String returns the name as ParseTable takes it.
func (t Table) String() string {
	if t.schema == "" {
		return t.name
	}
	return t.schema + "." + t.name
}

// Outbox returns the quoted name of the outbox table.
func (t Table) Outbox() string { return t.qualify(t.name) }

// Topics returns the quoted name of the table that has a row for each topic.
func (t Table) Topics() string { return t.qualify(t.name + "_topics") }

func (t Table) qualify(name string) string {
	if t.schema == "" {
		return pgx.Identifier{name}.Sanitize()
	}
	return pgx.Identifier{t.schema, name}.Sanitize()
}

// Schema returns the SQL that creates the tables.
func (t Table) Schema() string { return t.replacer().Replace(schemaSQL) }

// replacer fills in the placeholders of this package's SQL.
func (t Table) replacer() *strings.Replacer {
	return strings.NewReplacer(
		"{outbox}", t.Outbox(),
		"{topics}", t.Topics(),
		"{pending_index}", pgx.Identifier{t.name + "_pending"}.Sanitize(),
		"{sent_index}", pgx.Identifier{t.name + "_sent"}.Sanitize(),
		"{failed_index}", pgx.Identifier{t.name + "_failed"}.Sanitize(),
		"{version}", versionComment,
	)
}
