package httppoll

import (
	"fmt"
	"strings"
	"testing"
)

func TestXMLAttributesAreLimited(t *testing.T) {
	read := func(doc string) error {
		_, err := readXML([]byte(doc), xmlRules{group: groupByNamespace})
		return err
	}
	for _, attribute := range []string{` a="1"`, ` a = '>/ "='`, "\na", ` a=1`, `a="1"`, ` xmlns:a="b"`} {
		tag := func(n int) string { return "<r>text<e " + strings.Repeat(attribute, n) + " /></r>" }
		if err := read(tag(maxAttributes)); err != nil {
			t.Errorf("%d times %q: got %v; want no error", maxAttributes, attribute, err)
		}
		if err := read(tag(maxAttributes + 1)); !strings.Contains(fmt.Sprint(err), "an element has more than 10000 attributes") {
			t.Errorf("once more %q: got %v; want the limit", attribute, err)
		}
	}
	words := strings.Repeat(" a=b", 2*maxAttributes)
	for _, content := range []string{"%s", "<e a='%s'/>", "<![CDATA[<e%s>]]>", "<!--<e%s>-->", "<?e%s?>"} {
		if err := read("<r>" + fmt.Sprintf(content, words) + "</r>"); err != nil {
			t.Errorf("words in %s: got %v; want no error", content, err)
		}
	}
}
