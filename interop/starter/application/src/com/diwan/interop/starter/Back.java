package com.diwan.interop.starter;

import com.diwan.spring.Lane;
import org.apache.dubbo.config.annotation.DubboService;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

@Profile("back")
@RestController
public class Back {
    private final String name;
    private final String valueAtStart;

    Back(@Value("${check.name}") String name, @Value("${check.value}") String valueAtStart) {
        this.name = name;
        this.valueAtStart = valueAtStart;
    }

    @GetMapping("/back")
    public String describe() {
        return name + " " + Lane.current() + " " + valueAtStart;
    }

    @GetMapping("/back/error")
    public ResponseEntity<String> fail() {
        return ResponseEntity.status(500).body(describe());
    }

    @Profile("back")
    @Configuration(proxyBeanMethods = false)
    static class Provider {
        @Bean
        @DubboService(interfaceClass = Backend.class)
        Backend backend(Back back) {
            return back::describe;
        }
    }
}
