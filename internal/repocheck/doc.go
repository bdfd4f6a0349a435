// Package repocheck has only tests, which check the repository as a whole: its imports, the purity of its state
// machines, and the links of its manual.
package repocheck
