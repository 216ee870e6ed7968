package acl

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/security"
)

// OwnerNote returns the note that makes a client the owner of a setting with this value. Stored
// metadata can have a note that outlived a change of the setting, so it counts only for that value.
func OwnerNote(value string, who Client) string {
	address, _ := who.Address.WithZone("").MarshalText() // it never fails
	return fmt.Sprintf("%s %s %+q", value, address, who.Principal)
}

// ParseOwnerNote returns the owner of a setting with this value, if the note is for that value. A
// malformed note yields the empty principal, which no ACL allows anything.
func ParseOwnerNote(value, note string) (_ Client, owned bool) {
	who, owned := strings.CutPrefix(note, value+" ")
	host, quoted, _ := strings.Cut(who, " ")
	principal, _ := strconv.Unquote(quoted)
	address, _ := netip.ParseAddr(host)
	return Client{Principal: security.Principal(principal), Address: address}, owned
}
