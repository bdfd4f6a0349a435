// Package settings is everything that can be set, in one table ([All]): the flags, the help, the environment, the file of --config and
// docs/reference/configuration.md come from it.
//
// [Load] makes a [Config] of the sources that there are, of which the strongest holds, and notes where each value came from, so that
// a mistake can be named where it was made. Validate checks what single values cannot tell.
package settings
