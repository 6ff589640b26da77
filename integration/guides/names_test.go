package guides

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	// goName matches a code span that is a name, a selector or a call of one.
	goName    = regexp.MustCompile(`^\*?([A-Za-z]\w*(?:\.\w+)*)(?:\(.*\))?$`)
	mixedCase = regexp.MustCompile(`[A-Z][a-z]|[a-z][A-Z]`)
	fileName  = regexp.MustCompile(`\.(go|lua|md|mod|pml|sh|svg|txt|json|yml)$`)
	testName  = regexp.MustCompile(`\b((?:Test|Fuzz|Benchmark)[A-Z]\w*)`)
	runFlag   = regexp.MustCompile(` -run[ =]['"]?([^\s'"/` + "`" + `]+)`)
)

// undeclared lists the names that the docs mention on purpose, although this
// repository does not declare them.
var undeclared = []string{
	// go-redis
	"ContextTimeoutEnabled", "OnNewNode", "Options.Limiter", "ReadTimeout", "RelaxedTimeout",
	"WithTimeout", "DialTimeout", "Dialer", "TLSConfig", "tls.Dialer", "MinIdleConns",
	"ClientName", "Cmdable", "Eval", "EvalSha", "PoolStats", "SetNX",
	"ClusterSlots", "MasterName", "NewFailoverClient", "NewUniversalClient", "OnConnect", "ReplicaOnly",
	// other Redis clients
	"DialDatabase", "SelectDB",
	// miniredis
	"FastForward", "SetTime",
	// other lock libraries
	"ForceWithContext", "KeyPrefix", "NoLoopTracking", "TryNextAfter", "WithSetNXOnExtend",
	"ErrExtendFailed", "ErrFailed", "ErrLockAlreadyExpired", "ErrLockNotHeld", "ErrNotObtained", "ErrTaken",
	"Metadata", "NewMutex", "Obtain", "ObtainMulti", "Refresh", "RetryStrategy", "TryLock", "Unlock", "Until",
	"WithExpiry", "WithGenValueFunc", "WithTries", "WithValue",
	// OpenTelemetry metrics
	"hold.duration", "release.failures", "renewal.failures", "renewal.slack", "wait.duration",
	"grace_period.hits",
	// former fields, in the changelog
	"Again", "Live", "Own", "Spent", "Used",
}

// nameSet holds Go names in each form that a doc may use: Do, Locker.Do and
// lock.Locker.Do.
type nameSet map[string]bool

func (s nameSet) add(parts ...string) {
	for i := range parts {
		s[strings.Join(parts[i:], ".")] = true
	}
}

// addDeclarations adds a file's top-level names, methods and fields.
func (s nameSet) addDeclarations(file *ast.File) {
	pkg := file.Name.Name
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil {
				s.add(pkg, n.Name.Name)
				break
			}
			receiver, _, _ := strings.Cut(types.ExprString(n.Recv.List[0].Type), "[")
			s.add(pkg, strings.TrimPrefix(receiver, "*"), n.Name.Name)
		case *ast.ValueSpec:
			for _, name := range n.Names {
				s.add(pkg, name.Name)
			}
		case *ast.TypeSpec:
			s.add(pkg, n.Name.Name)
			for _, member := range members(n.Type) {
				for _, name := range member.Names {
					s.add(pkg, n.Name.Name, name.Name)
				}
			}
		default:
			return true
		}
		return false
	})
}

func members(typ ast.Expr) []*ast.Field {
	switch typ := typ.(type) {
	case *ast.StructType:
		return typ.Fields.List
	case *ast.InterfaceType:
		return typ.Methods.List
	}
	return nil
}

// addImported adds the names that a file uses from other packages, such as
// errors.Is. The compiler has checked that they exist.
func (s nameSet) addImported(file *ast.File) {
	imported := map[string]bool{"redis": true, "gocron": true} // their paths end in a version
	for _, spec := range file.Imports {
		imported[path.Base(strings.Trim(spec.Path.Value, `"`))] = true
	}
	for node := range ast.Preorder(file) {
		if sel, ok := node.(*ast.SelectorExpr); ok && imported[types.ExprString(sel.X)] {
			s[types.ExprString(sel)] = true
		}
	}
}

func sourceNames(t *testing.T) nameSet {
	t.Helper()
	names := nameSet{}
	for name, text := range readFiles(t, ".go") {
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		require.NoError(t, err)
		names.addDeclarations(file)
		names.addImported(file)
	}
	return names
}

// A single word in one case is not checked: it may be a Redis command or value.
func TestDocumentedIdentifiersExist(t *testing.T) {
	names := sourceNames(t)
	for file, page := range readFiles(t, ".md") {
		for _, span := range captures(codeSpan, prose(page)) {
			for _, name := range captures(goName, span) {
				isGo := (mixedCase.MatchString(name) || strings.Contains(name, ".")) &&
					!fileName.MatchString(name)
				if isGo && !names[name] && !slices.Contains(undeclared, name) {
					t.Errorf("%s: %s is not declared", file, name)
				}
			}
		}
	}
}

func TestDocumentedTestsExist(t *testing.T) {
	var tests []string
	for name := range sourceNames(t) {
		if testName.FindString(name) == name {
			tests = append(tests, name)
		}
	}
	for file, page := range readFiles(t, ".md") {
		page = blocks.ReplaceAllString(page, "") // Go examples declare their own tests
		for _, name := range captures(testName, runFlag.ReplaceAllString(page, "")) {
			if !slices.Contains(tests, name) {
				t.Errorf("%s: there is no %s", file, name)
			}
		}
		for _, patterns := range captures(runFlag, page) {
			if slices.Contains([]string{"^$", "NAME"}, patterns) { // no test, or a placeholder
				continue
			}
			for pattern := range strings.SplitSeq(patterns, "|") {
				re, err := regexp.Compile(pattern)
				if err != nil || !slices.ContainsFunc(tests, re.MatchString) {
					t.Errorf("%s: -run %s selects no test", file, pattern)
				}
			}
		}
	}
}
