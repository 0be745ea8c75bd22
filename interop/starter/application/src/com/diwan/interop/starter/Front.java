package com.diwan.interop.starter;

import java.util.Map;
import java.util.concurrent.Callable;
import org.springframework.context.annotation.Profile;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

@Profile("front")
@RestController
public class Front {
    private final Map<String, Caller> callers;

    Front(Map<String, Caller> callers) {
        this.callers = callers;
    }

    @GetMapping("/front/{client}")
    public ResponseEntity<String> call(@PathVariable String client) {
        try {
            return ResponseEntity.ok(callers.get(client).call());
        } catch (Exception error) {
            return ResponseEntity.status(502).body(error.toString());
        }
    }

    /** Calls "back" once. The bean's name is that of the client. */
    interface Caller extends Callable<String> {
    }
}
