package settings

import "errors"

// TransactionsSetting turns transactions on. All nodes must agree on it, so it is only valid as a
// dynamic setting of the whole cluster.
const TransactionsSetting = "transactions.enable"

// ErrClusterWide rejects TransactionsSetting as a static setting, or as a setting of one node.
var ErrClusterWide = errors.New(TransactionsSetting + " can only be set for the whole cluster while it runs: use `oncemq transaction enable`")

// CheckStatic returns ErrClusterWide if the settings that a node starts with include
// TransactionsSetting.
func CheckStatic(given map[string]string) error {
	if _, set := given[TransactionsSetting]; set {
		return ErrClusterWide
	}
	return nil
}
