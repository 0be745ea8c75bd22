package com.example.shop.adapter;

import feign.RequestInterceptor;
import org.apache.seata.core.context.RootContext;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;

/** Connects the shop to SOFARPC without SOFABoot, and to Seata with only Seata's own starter. */
@AutoConfiguration
public class AdapterConfiguration {
    @Bean
    static SofaAnnotations sofaAnnotations(Environment settings) {
        return new SofaAnnotations(settings);
    }

    /** Seata's starter reads this header in the called service. */
    @Bean
    RequestInterceptor transactionHeader() {
        return request -> {
            if (RootContext.inGlobalTransaction()) {
                request.header(RootContext.KEY_XID, RootContext.getXID());
            }
        };
    }
}
