package com.example.hello;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Responds with the greeting from hello.yaml. A change applies without a restart. */
@RestController
@RefreshScope
public class HelloController {
    private final String greeting;

    public HelloController(@Value("${greeting}") String greeting) {
        this.greeting = greeting;
    }

    @GetMapping("/hello/{name}")
    public String hello(@PathVariable String name) {
        return greeting + ", " + name + "!\n";
    }
}
