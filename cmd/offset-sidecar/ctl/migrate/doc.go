// Package migrate implements 'adopt' and 'handover GROUP'. It checks the groups (preflight.go), asks the sidecars to
// migrate them, and reports the progress. The migration continues if the command exits.
package migrate
