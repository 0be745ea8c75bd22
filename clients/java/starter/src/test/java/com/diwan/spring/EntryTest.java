package com.diwan.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetSocketAddress;
import java.security.Principal;
import java.util.Arrays;
import java.util.Collections;
import java.util.Map;
import org.junit.jupiter.api.Test;

class EntryTest {
    /** Each value enters when the percentage exceeds its bucket under the algorithm of `is_in_share` in Rust. */
    @Test
    void sharesAreThoseOfTheProxy() {
        Object[][] buckets = {
            {"v2", "alice", 40}, {"v2", "bob", 15}, {"next", "alice", 61}, {"v2", "10.0.0.7", 45},
            {"v2", "张三", 6}, {"v2", "1001", 15}, {"v2", "1002", 89},
        };
        for (Object[] row : buckets) {
            assertFalse(EntryRule.isInShare((String) row[0], (String) row[1], (int) row[2]));
            assertTrue(EntryRule.isInShare((String) row[0], (String) row[1], (int) row[2] + 1));
        }
    }

    @Test
    void aListedValueTakesPrecedenceOverAShare() {
        LaneDocument document = Fixtures.document("{'lanes':[{'name':'closed','entry':null},"
                + "{'name':'all','entry':{'source':'header','name':'u','values':[],'percent':100}},"
                + "{'name':'v2','entry':{'source':'header','name':'u','values':['alice'],'percent':0}}]}");
        assertEquals("v2", document.selectLane(entry -> "alice"));
        assertEquals("all", document.selectLane(entry -> "bob"));
        assertNull(document.selectLane(entry -> ""));
        assertNull(document.selectLane(entry -> null));
    }

    @Test
    void readsCookiesAndClaims() {
        assertEquals("a=b", EntryValues.cookie("username=x; user=a=b; user=c", "user"));
        assertNull(EntryValues.cookie(null, "user"));

        Map<String, Object> claims = Fixtures.json("{'a.b':'flat','a':{'b':'nested','c':7},'list':['x']}");
        assertEquals("flat", EntryValues.claim(claims, "a.b"));
        assertEquals("7", EntryValues.claim(claims, "a.c"));
        assertEquals("[\"x\"]", EntryValues.claim(claims, "list"));
        assertNull(EntryValues.claim(claims, "a.b.c"));
    }

    @Test
    void addressesHaveTheirCanonicalForm() {
        for (String address : Arrays.asList("10.0.0.7", "::1", "fd00::", "1:0:2::3", "1::2:0:0:3:4", "10:0:0:2::30")) {
            assertEquals(address, EntryValues.address(new InetSocketAddress(address, 1)));
        }
        assertEquals("10.0.0.7", EntryValues.address(new InetSocketAddress("::ffff:10.0.0.7", 1)));
    }

    @Test
    void onlyAnAuthenticatedTokenHasClaims() {
        assertEquals("alice", GatewayEntryFilter.verifiedClaims(new Token(true)).get("sub"));
        assertTrue(GatewayEntryFilter.verifiedClaims(new Token(false)).isEmpty());
        assertTrue(GatewayEntryFilter.verifiedClaims(() -> "alice").isEmpty());
    }

    /** Has the methods of Spring Security's AbstractOAuth2TokenAuthenticationToken. */
    static final class Token implements Principal {
        private final boolean isAuthenticated;

        Token(boolean isAuthenticated) {
            this.isAuthenticated = isAuthenticated;
        }

        public boolean isAuthenticated() {
            return isAuthenticated;
        }

        public Map<String, Object> getTokenAttributes() {
            return Collections.singletonMap("sub", getName());
        }

        @Override
        public String getName() {
            return "alice";
        }
    }
}
