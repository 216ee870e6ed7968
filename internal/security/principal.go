// Package security defines who a client is. Its subpackages hold the mechanisms that authenticate,
// authorize, limit and audit clients, and know nothing of connections or the cluster.
package security

// Principal identifies a client in Kafka's form, TYPE:NAME. It is text from users.
type Principal string

// UserPrefix starts every principal that a broker assigns.
const UserPrefix = "User:"

// Anonymous is the principal of a client on a listener without authentication.
const Anonymous Principal = UserPrefix + "ANONYMOUS"

// User returns the principal of a user, or of the subject of a token or certificate.
func User(name string) Principal { return Principal(UserPrefix + name) }
