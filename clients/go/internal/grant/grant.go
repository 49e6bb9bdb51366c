// Package grant lets the package coterietest create work, without giving applications a way to do that.
package grant

import "context"

// NewWork returns a coterie.Work that may act until working ends. The end of alive replaces the cause.
var NewWork func(token uint64, shard int, working, alive context.Context) any
