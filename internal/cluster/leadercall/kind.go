package leadercall

// Kind is the number of the notification that carries a feature's messages between nodes. It must
// differ from all other notifications in docs/design/formats.md, and never changes.
type Kind uint8

// The kinds of messages.
const (
	Keys         Kind = 6
	Transactions Kind = 7
	Shares       Kind = 8
	Members      Kind = 9
	Letters      Kind = 17
)

// kinds has the heading under which docs/design/formats.md describes each Kind.
var kinds = map[Kind]string{
	Keys:         "Key queries",
	Transactions: "Transaction calls",
	Shares:       "Share group calls",
	Members:      "Reservations of members",
	Letters:      "Dead-letter calls",
}
