// Package exit defines the process's exit codes and maps errors to them.
package exit
