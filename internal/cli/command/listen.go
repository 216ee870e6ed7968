package command

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
)

// listenFlag defines a flag that takes a comma-separated list of addresses and may be repeated.
func listenFlag(flags *pflag.FlagSet, list *string, name, value, usage string) {
	*list = value
	flags.Var(&addressList{list: list}, name, usage)
}

// addressList is the value of a listenFlag. Its type is string, so that one address is written and
// printed as such.
type addressList struct {
	list     *string
	set      bool     // list no longer holds the default
	replaced []string // values that a later flag overrode
}

var _ pflag.SliceValue = (*addressList)(nil)

func (a *addressList) Type() string       { return "string" }
func (a *addressList) String() string     { return *a.list }
func (a *addressList) GetSlice() []string { return broker.SplitList(*a.list) }

// Set adds to earlier addresses only if they are loopback addresses. A script that overrides a
// public address by appending a flag must not leave the port exposed.
func (a *addressList) Set(text string) error {
	if a.set && *a.list != text && slices.ContainsFunc(a.GetSlice(), broker.IsPublic) {
		a.replaced = append(a.replaced, *a.list)
		return a.Replace([]string{text})
	}
	return a.Append(text)
}

func (a *addressList) Append(text string) error {
	if a.set && *a.list != "" {
		return a.Replace([]string{*a.list, text})
	}
	return a.Replace([]string{text})
}

func (a *addressList) Replace(addresses []string) error {
	*a.list, a.set = strings.Join(addresses, ","), true
	return nil
}

// useBothLoopbacks makes the default --listen and --http bind ::1 as well as 127.0.0.1, because
// clients resolve localhost to either. The advertised address stays 127.0.0.1, which always exists.
func (o *serveOptions) useBothLoopbacks(cfg *config.Config) {
	onLocalhost := func(address string) string {
		_, port, _ := net.SplitHostPort(address)
		return net.JoinHostPort("localhost", port)
	}
	if !cfg.IsSet("listen") && o.listen != "" {
		o.listen, o.advertise = onLocalhost(o.listen), cmp.Or(o.advertise, o.listen)
	}
	if !cfg.IsSet("http") {
		o.http = onLocalhost(o.http)
	}
}

// nameListenFlag rewords a broker.ListenError to name the flag that sets the address. It returns
// other errors unchanged.
func nameListenFlag(err error) error {
	listenErr, ok := errors.AsType[*broker.ListenError](err)
	if !ok {
		return err
	}
	flag := map[broker.Listener]string{
		broker.KafkaListener: listenerArgument(listenErr.Name, "listen"), broker.PeerListener: "--peer-listen", broker.HTTPListener: "--http",
	}[listenErr.Listener]
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%s: %s is already in use: stop the other process or choose another port", flag, listenErr.Address)
	}
	return fmt.Errorf("%s: %w", flag, listenErr.Err)
}
