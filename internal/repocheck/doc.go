// Package repocheck has only tests, which check the repository as a whole: its imports, the purity of its state
// machines, the links of its manual, and that each guarantee has a test.
package repocheck
