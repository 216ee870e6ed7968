package store

import (
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// DefaultTable is the name of the outbox table unless the user chooses another.
const DefaultTable = "oncemq_outbox"

const (
	// versionComment is the comment of an outbox table that this release can use.
	versionComment = versionPrefix + "2"
	versionPrefix  = "OnceMQ outbox, schema version "

	// PostgreSQL truncates longer identifiers without an error.
	identifierBytesMax = 63
	nameBytesMax       = identifierBytesMax - len("_pending")
)

// Migration tools load the first two scripts, so they have nothing that such a tool takes for a
// placeholder, such as a question mark, not even in a comment.
var (
	//go:embed schema.sql
	schemaSQL string
	//go:embed upgrade.sql
	upgradeSQL string
	//go:embed repair.sql
	repairSQL string
)

const headersCheckSQL = `jsonb_typeof(headers) = 'object' AND jsonb_path_query_array(headers, '$.*.type()') <@ '["string", "object"]'`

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

// Upgrade returns the SQL that brings the tables from schema version 1 to the current one.
func (t Table) Upgrade() string { return t.replacer().Replace(upgradeSQL) }

// RepairIDs returns the SQL that makes the IDs of pending and future rows give their order again.
func (t Table) RepairIDs() string { return t.replacer().Replace(repairSQL) }

// Command returns the command line of a subcommand of `oncemq outbox` for this table.
func (t Table) Command(subcommand string) string {
	if t.String() == DefaultTable {
		return "oncemq outbox " + subcommand
	}
	return "oncemq outbox " + subcommand + " --table " + textfile.ShellWord(t.String())
}

// derivedName returns the name that PostgreSQL gives to a sequence or a constraint of the table.
func (t Table) derivedName(suffix string) string {
	return strings.ToValidUTF8(t.name[:min(len(t.name), identifierBytesMax-len(suffix))], "") + suffix
}

// replacer fills in the placeholders of this package's SQL.
func (t Table) replacer() *strings.Replacer {
	quote := "$$"
	for strings.Contains(t.String(), quote) {
		quote = "$q" + quote[1:]
	}

	return strings.NewReplacer(
		"{outbox}", t.Outbox(),
		"{topics}", t.Topics(),
		"{outbox_text}", literal(t.Outbox()),
		"{topics_text}", literal(t.Topics()),
		"{sequence}", t.qualify(t.derivedName("_id_seq")),
		"{pending_index}", pgx.Identifier{t.name + "_pending"}.Sanitize(),
		"{sent_index}", pgx.Identifier{t.name + "_sent"}.Sanitize(),
		"{failed_index}", pgx.Identifier{t.name + "_failed"}.Sanitize(),
		"{headers_constraint}", pgx.Identifier{t.derivedName("_headers_check")}.Sanitize(),
		"{headers_check}", headersCheckSQL,
		"{version}", versionComment,
		"{quote}", quote, // encloses a block, and occurs in no name
	)
}

// literal returns a text as a string constant of SQL, whatever standard_conforming_strings is.
func literal(text string) string {
	return "E'" + strings.NewReplacer(`'`, `''`, `\`, `\\`).Replace(text) + "'"
}
